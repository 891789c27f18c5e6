// The tests use the database that run.js has made, with schema.sql.

import { randomUUID } from 'node:crypto';
import { EventEmitter } from 'node:events';
import { Readable } from 'node:stream';
import { after, beforeEach, describe } from 'node:test';
import pg from 'pg';
import { json } from '../dist/index.js';

export const logged = [];
export const logger = { warn: (line) => logged.push(line), error: (line) => logged.push(line) };
export const created = () => json(201, {});
export const nothing = () => {};

// A new session is slow, since it compiles idem's functions and opens its tables.  Tests mock timers, so none is set.
const sessions = new pg.Pool({ max: Infinity, idleTimeoutMillis: 0, allowExitOnIdle: true });

/** Runs in a session without state. */
export async function rows(text, ...values) {
  const client = await sessions.connect();
  try {
    const result = await client.query({ text, values, rowMode: 'array' });
    await client.query('DISCARD ALL');
    client.release();
    return result.rows;
  } catch (error) {
    client.release(error);
    throw error;
  }
}

export const value = async (...query) => (await rows(...query))[0][0];

export const reset = () => rows('SELECT idem.test_reset(); TRUNCATE effect');

export async function until(holds) {
  const deadline = Date.now() + 180_000;
  while (!(await holds())) {
    if (Date.now() > deadline) throw new Error(`it never held: ${holds}`);
    await new Promise((resolve) => setTimeout(resolve, 20));
  }
}

export function newPool(options) {
  const pool = new pg.Pool(options);
  after(() => pool.end());
  return pool;
}

export function payment(idem, options) {
  return idem.call('payment', {
    namespace: 'test',
    timeout: '10min',
    prepare: nothing,
    send: () => 'yes',
    respond: created,
    settle: nothing,
    unknown: nothing,
    ...options,
  });
}

const GET_CONNECTION = Symbol('plt.kafka.base.getBootstrapConnection');

/** Tells its version as Platformatic's client does. */
class Stub extends EventEmitter {
  version = '2.15.0';

  [GET_CONNECTION]() {
    throw new Error('a stub has no broker');
  }

  listApis(callback) {
    const createRequest = () => ({ buffer: Buffer.from(this.version) });
    this[GET_CONNECTION]((_, connection) => connection.send(18, 3, createRequest, callback));
  }
}

/** Where the partitions of a fake client end. */
export const FAR_END = 1_000_000n;

/** Like a consumer of @platformatic/kafka in a new group.  It delivers once all its partitions have started. */
export function stub(records, committed) {
  const stream = Object.assign(new Readable({ objectMode: true, read() {} }), { offsetsToFetch: new Map() });
  const waiting = [...records];
  const client = new Stub();
  stream.offsetsToFetch.set = function (key, offset) {
    Map.prototype.set.call(this, key, offset);
    client.deliver();
  };
  return Object.assign(client, {
    stream,
    groupId: randomUUID(),
    assignments: [{ topic: 't', partitions: [0, 1] }],
    hasStarted: () => client.assignments[0].partitions.every((one) => stream.offsetsToFetch.has(`t:${one}`)),
    deliver(...more) {
      waiting.push(...more);
      if (client.hasStarted()) waiting.splice(0).forEach((one) => stream.push(one));
    },
    metadata: async () => ({ id: 'cluster', brokers: new Map() }),
    listCommittedOffsets: async () => new Map(),
    listOffsets: async ({ timestamp }) => new Map([['t', Array(10).fill(timestamp === -2n ? 0n : FAR_END)]]),
    fetch: nothing,
    consume: async () => stream,
    commit: async ({ offsets }) => {
      committed.push(...offsets.map(({ partition, offset }) => [partition, offset]));
    },
    close: async () => {
      stream.push(null);
    },
  });
}

export function suite(name, tests) {
  describe(name, () => {
    beforeEach(() => {
      logged.length = 0;
      return reset();
    });
    return tests();
  });
}
