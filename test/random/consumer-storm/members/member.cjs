// A consumer with the settings of the README.  Usage: member.cjs CLIENT BROKERS BATCH_SIZE [OTHER_SETTINGS_AS_JSON]

const { createRequire } = require('node:module');

const load = createRequire(`${process.env.IDEM_NODE_PACKAGE}/`);
const { createIdem, fromPg } = load('.');
const [client, addresses, batchSize, otherSettings = '{}'] = process.argv.slice(2);
const brokers = addresses.split(',');
const settings = { groupId: client, sessionTimeout: 15000, ...JSON.parse(otherSettings) };

const consumers = {
  kafkajs() {
    const { Kafka } = load('kafkajs');
    return new Kafka({ brokers }).consumer({ maxWaitTimeInMs: 1000, metadataMaxAge: 60000, ...settings });
  },
  platformatic() {
    const { Consumer } = load('@platformatic/kafka');
    return new Consumer({ bootstrapBrokers: brokers, clientId: client, ...settings });
  },
};

const { Pool } = load('pg');
const pool = new Pool();
const options = 'IDEM_STORM_UNORDERED' in process.env ? { ordered: false } : {};
const inbox = createIdem(fromPg(pool))
  .inbox(client, (tx, { value }) => tx.query('CALL apply_event($1, $2)', [client, String(value)]), options);
const stop = new AbortController();
process.once('SIGTERM', () => stop.abort());
inbox.consume(consumers[client], { topics: ['events'], batchSize: Number(batchSize), concurrency: 3, signal: stop.signal })
  .then(() => pool.end());
