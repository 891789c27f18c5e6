// Hands the events of shop.orders to the inbox of parcels.js, and commits each offset afterwards.
//
// Usage: node consumer.js BROKERS.  PGHOST, PGUSER and so on name the database.

import { setTimeout as sleep } from 'node:timers/promises';
import { Consumer, ListOffsetTimestamps, protocolErrors } from '@platformatic/kafka';
import pg from 'pg';
import { createIdem, fromPg } from 'pg-idem';
import { createInbox } from './parcels.js';
import './snappy.js';

const topic = 'shop.orders';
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

async function read(consumer) {
  const stream = await consumer.consume({ topics: [topic], mode: 'committed', fallbackMode: 'earliest', autocommit: false });
  // After either of these, the client sends no more heartbeats.
  consumer.on('error', (error) => stream.destroy(error));
  consumer.on('consumer:heartbeat:error', ({ error }) => stream.destroy(error));
  try {
    for await (const message of stream) {
      await inbox.handle(message).catch(fail);
      await message.commit();
    }
  } catch (error) {
    const refusal = causes(error).find((cause) => cause.response && cause.findBy('apiId', 'OFFSET_OUT_OF_RANGE'));
    if (refusal) await resetOffsets(consumer, refusal.response);
    throw error;
  }
}

// Kafka no longer has the committed offset of some partitions: go on at the oldest that it has.
async function resetOffsets(consumer, fetched) {
  const oldest = await consumer.listOffsets({ topics: [topic], timestamp: ListOffsetTimestamps.EARLIEST });
  const offsets = fetched.responses
    .flatMap(({ partitions }) => partitions)
    .filter(({ errorCode }) => errorCode === protocolErrors.OFFSET_OUT_OF_RANGE.code)
    .map(({ partitionIndex: partition }) => ({ topic, partition, offset: oldest.get(topic)[partition], leaderEpoch: -1 }));
  await consumer.commit({ offsets });
}

// Leaves the group, so that the next consumer need not wait.
async function leave(consumer) {
  try {
    await consumer.close(true);
  } catch (error) {
    report(error);
    // A join that is still under way would take partitions that nobody reads.
    consumer.once('consumer:group:join', () => leave(consumer));
  }
}

// The Kafka client wraps its errors in layers.
function causes(error) {
  const inner = error.errors ?? [error.cause];
  return [error, ...inner.filter(Boolean).flatMap(causes)];
}

function isPermanent(error) {
  return causes(error).some(({ code, apiId }) => code === 'PLT_KFK_UNSUPPORTED_COMPRESSION' || apiId?.endsWith('AUTHORIZATION_FAILED'));
}

// Only messages: the error itself can hold records.
function report(error) {
  const messages = new Set(causes(error).map((cause) => cause.message));
  console.error([...messages].join(' / '));
}

async function exit(status) {
  stopping = true;
  process.exitCode ||= status;
  await Promise.race([leave(consumer), sleep(10000)]);
  process.exit();
}

async function fail(error) {
  report(error);
  await exit(1);
}

async function handleRequeued() {
  for (;;) {
    await sleep(1000);
    await inbox.handleRequeued();
  }
}

let consumer = createConsumer();
let stopping = false;

// A refused login, a wrong address or a missing topic ends the program before it joins the group.
await inbox.handleRequeued().catch(fail);
await consumer.metadata({ topics: [topic] }).catch(fail);
handleRequeued().catch(fail);

process.once('SIGINT', () => exit(0));
process.once('SIGTERM', () => exit(0));

// A client gives up after a few seconds, and never looks for the group's coordinator again.  So each failure takes a new one.
while (!stopping) {
  try {
    await read(consumer);
  } catch (error) {
    if (isPermanent(error)) await fail(error);
    report(error);
  }
  await leave(consumer);
  await sleep(1000);
  consumer = createConsumer();
}
