// Hands the events of shop.orders to the inbox of parcels.js, which commits each offset afterwards.
//
// Usage: node consumer.js BROKERS.  PGHOST, PGUSER and so on name the database.

import { Consumer } from '@platformatic/kafka';
import pg from 'pg';
import { createIdem, fromPg } from 'pg-idem';
import { createInbox } from './parcels.js';
import './snappy.js';

const topics = ['shop.orders'];
const inbox = createInbox(createIdem(fromPg(new pg.Pool({ max: 2, connectionTimeoutMillis: 10000 })), { strict: true }));

function createConsumer() {
  return new Consumer({
    bootstrapBrokers: process.argv[2].split(','),
    clientId: 'warehouse',
    groupId: 'warehouse',
    sessionTimeout: 10000,      // how long a member that could not leave keeps its partitions
    maxWaitTime: 1000,
  });
}

const stop = new AbortController();
process.once('SIGINT', () => stop.abort());
process.once('SIGTERM', () => stop.abort());

try {
  // A wrong address or a missing topic ends the program; consume would wait for them.
  const probe = createConsumer();
  await probe.metadata({ topics });
  await probe.close();

  await inbox.consume(createConsumer, { topics, signal: stop.signal });
} catch (error) {
  console.error(error.message);
  if (error.code === 'PLT_KFK_UNSUPPORTED_API') console.error('This consumer needs Apache Kafka, not examples/broker.');
  process.exitCode = 1;
}
process.exit();
