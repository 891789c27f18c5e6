// The tests use the database that run.js has made, with schema.sql.

import { EventEmitter } from 'node:events';
import { Readable } from 'node:stream';
import { after, beforeEach, describe } from 'node:test';
import pg from 'pg';
import { json } from '../dist/index.js';

export const logged = [];
export const logger = { warn: (line) => logged.push(line), error: (line) => logged.push(line) };
export const created = () => json(201, {});
export const nothing = () => {};

export async function rows(text, ...values) {
  const client = new pg.Client();
  await client.connect();
  try {
    return (await client.query({ text, values, rowMode: 'array' })).rows;
  } finally {
    await client.end();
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

/** Like a consumer of @platformatic/kafka that has these records. */
export function stub(records, committed) {
  const stream = new Readable({ objectMode: true, read() {} });
  records.forEach((one) => stream.push(one));
  return Object.assign(new Stub(), {
    assignments: [{ topic: 't', partitions: [0, 1] }],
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
