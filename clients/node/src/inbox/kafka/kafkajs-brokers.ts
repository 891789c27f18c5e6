/**
 * KafkaJS drops a broker from its pool while that broker is down, but a group keeps it as its coordinator and connects
 * to it again.  `disconnect` then misses that connection, which keeps the process alive.  So the pools are wrapped to
 * close every broker that they have handed out.  A consumer does not show its pool, so this applies to all of them.
 */

import { loadedPrototypes } from './kafkajs-modules.js';

const MODULE = /kafkajs[\\/]src[\\/]cluster[\\/]brokerPool\.js$/;

interface Broker {
  disconnect(): Promise<void>;
}

interface BrokerPool {
  findBroker: (this: BrokerPool, which: { nodeId: string }) => Promise<Broker>;
  disconnect: (this: BrokerPool) => Promise<void>;
}

const handedOut = new WeakMap<BrokerPool, Set<Broker>>();
const wrapped = new WeakSet<BrokerPool>();

export function trackBrokers(): void {
  const prototypes = loadedPrototypes<BrokerPool>(MODULE, 'findBroker', 'disconnect');
  for (const prototype of prototypes.filter((one) => !wrapped.has(one))) {
    wrapped.add(prototype);
    wrap(prototype);
  }
}

function wrap(prototype: BrokerPool): void {
  const { findBroker, disconnect } = prototype;

  prototype.findBroker = async function (which) {
    const broker = await findBroker.call(this, which);
    const brokers = handedOut.get(this) ?? new Set();
    handedOut.set(this, brokers.add(broker));
    return broker;
  };

  prototype.disconnect = async function () {
    const brokers = [...(handedOut.get(this) ?? [])];
    handedOut.delete(this); // or it would grow in a producer that connects for each message
    await Promise.all([disconnect.call(this), ...brokers.map((broker) => broker.disconnect())]);
  };
}
