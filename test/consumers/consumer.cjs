// A member of the group "wallet", for test/t/110_consumers.pl.  Usage: consumer.cjs CLIENT BROKERS TOPIC BATCH_SIZE

const { createRequire } = require('node:module');

const load = createRequire(`${process.env.IDEM_NODE_PACKAGE}/`);
const { createIdem, fromPg } = load('.');
const [client, brokers, topic, batchSize] = process.argv.slice(2);
const group = { groupId: topic, sessionTimeout: 6000, heartbeatInterval: 500 };

const consumers = {
  kafkajs: () => new (load('kafkajs').Kafka)({ brokers: [brokers] }).consumer({ ...group, maxWaitTimeInMs: 500 }),
  platformatic: () => new (load('@platformatic/kafka').Consumer)({ ...group, bootstrapBrokers: [brokers], clientId: 'test', maxWaitTime: 500 }),
};

const pool = new (load('pg').Pool)();
const inbox = createIdem(fromPg(pool)).inbox('wallet', (tx, { value }) => tx.query('INSERT INTO credit (n) VALUES ($1)', [String(value)]));
const stop = new AbortController();
process.once('SIGTERM', () => stop.abort());
inbox.consume(consumers[client], { topics: [topic], batchSize: Number(batchSize), signal: stop.signal }).then(() => pool.end());
