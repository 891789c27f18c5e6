// For each topic, a member of the group of that name.  Usage: consumer.cjs CLIENT BROKERS TOPICS BATCH_SIZE [SETTINGS]
//
// SETTINGS is a JSON object of the client's options, in place of those that make a test quick.

const { createRequire } = require('node:module');

const load = createRequire(`${process.env.IDEM_NODE_PACKAGE}/`);
const { createIdem, fromPg } = load('.');
const [client, addresses, topics, batchSize, given] = process.argv.slice(2);
const brokers = addresses.split(',');
const quick = { sessionTimeout: 6000, heartbeatInterval: 500, [client === 'kafkajs' ? 'maxWaitTimeInMs' : 'maxWaitTime']: 500 };
const settings = given ? JSON.parse(given) : quick;

const consumers = {
  kafkajs: (groupId) => new (load('kafkajs').Kafka)({ brokers }).consumer({ ...settings, groupId }),
  platformatic: (groupId) =>
    new (load('@platformatic/kafka').Consumer)({ ...settings, groupId, bootstrapBrokers: brokers, clientId: 'test' }),
};

const pool = new (load('pg').Pool)();
const inbox = createIdem(fromPg(pool)).inbox('wallet', (tx, { value }) => tx.query('INSERT INTO credit (n) VALUES ($1)', [String(value)]));
const stop = new AbortController();
process.once('SIGTERM', () => stop.abort());
const consume = (topic) => inbox.consume(() => consumers[client](topic), { topics: [topic], batchSize: Number(batchSize), signal: stop.signal });
Promise.all(topics.split(',').map(consume)).then(() => pool.end());
