// For work.test.js: work and consume in one process, which must end by itself after SIGTERM.

import pg from 'pg';
import { createIdem, fromPg } from '../dist/index.js';
import { stub } from './support.js';

const pool = new pg.Pool();
const idem = createIdem(fromPg(pool));
const stop = new AbortController();
process.once('SIGTERM', () => stop.abort());

const sms = idem.call('sms', {
  namespace: 'test',
  timeout: '10min',
  send: () => consuming.then(() => 'sent'),
});
const inbox = idem.inbox('c', async (tx) => {
  for (const key of ['a', 'b']) await sms.schedule(tx, 'p', key);
});
const record = {
  topic: 't',
  partition: 0,
  offset: 0n,
  key: null,
  value: Buffer.from('{}'),
  headers: new Map([['ce_id', 'id']]),
};

const consuming = inbox.consume(() => stub([record], []), { topics: ['t'], signal: stop.signal });
await Promise.all([consuming, sms.work({ ask: () => null, signal: stop.signal })]);
await pool.end();
