/** KafkaJS under Inbox.consume. */

import { causesOf } from '../../common/faults.js';
import type { Client } from '../client.js';
import type { KafkaRecord } from '../message.js';

const HEARTBEAT_MS = 500;   // the client leaves out those that come before its own interval
const PERMANENT = /^KafkaJS(NotImplemented|SASLAuthenticationError)$|AUTHORIZATION_FAILED$/;

interface EachBatch {
  batch: { topic: string; partition: number; messages: Omit<KafkaRecord, 'topic' | 'partition'>[] };
  heartbeat: () => Promise<void>;
  isRunning: () => boolean;
}

export interface KafkaJsConsumer {
  events: { CRASH: string; GROUP_JOIN: string };
  on(event: string, listener: (event: { payload: { error?: Error } }) => void): unknown;
  connect(): Promise<void>;
  subscribe(options: { topics: string[]; fromBeginning: boolean }): Promise<void>;
  run(options: { autoCommit: boolean; eachBatch: (payload: EachBatch) => Promise<void> }): Promise<void>;
  commitOffsets(offsets: { topic: string; partition: number; offset: string }[]): Promise<void>;
  disconnect(): Promise<void>;
}

export function onKafkaJs(consumer: KafkaJsConsumer): Client {
  let closed = false;
  let joining: Promise<void> | undefined;
  const isOpen = (): boolean => !closed;
  return {
    async read(topics, backlog) {
      const crashed = new Promise<Error | undefined>((resolve) => {
        consumer.on(consumer.events.CRASH, ({ payload }) => { resolve(payload.error); });
      });
      consumer.on(consumer.events.GROUP_JOIN, () => {
        if (isOpen()) {
          backlog.clear();
        }
      });
      await consumer.connect();
      await consumer.subscribe({ topics, fromBeginning: true });
      if (!isOpen()) {
        return consumer.disconnect();
      }
      joining = consumer.run({
        autoCommit: false,
        async eachBatch({ batch: { topic, partition, messages }, heartbeat, isRunning }) {
          for (const message of isOpen() ? messages : []) {
            backlog.add({ topic, partition, ...message });
          }
          while (isRunning() && backlog.isFull()) {
            await backlog.changed(HEARTBEAT_MS);
            await heartbeat();
          }
        },
      });
      await joining;
      throw await crashed ?? new Error('the consumer has crashed');
    },

    commit: (offsets) => consumer.commitOffsets(offsets.map((one) => ({ ...one, offset: String(one.offset) }))),

    async close() {
      closed = true;
      await Promise.allSettled([joining]);   // during a join, disconnect would leave a member that nothing can stop
      await consumer.disconnect();
    },

    isPermanent: (error) =>
      causesOf(error).some(({ name, type }) => PERMANENT.test(String(name)) || PERMANENT.test(String(type))),
  };
}
