// Emits events in a trace, and consumes them, for traces.pl.  Usage: traced.cjs BROKERS TOPIC TRACEPARENT

const { createRequire } = require('node:module');

const load = createRequire(`${process.env.IDEM_NODE_PACKAGE}/`);
const { createIdem, fromPg } = load('.');
const { trace } = load('@opentelemetry/api');
const [brokers, topic, given] = process.argv.slice(2);

new (load('@opentelemetry/sdk-trace-node').NodeTracerProvider)().register();
const tracer = trace.getTracer('shop');
const database = fromPg(new (load('pg').Pool)());
const idem = createIdem(database);

function effect(tx, message) {
  const span = trace.getActiveSpan();
  return tx.query('INSERT INTO seen VALUES ($1, $2, $3)',
    [String(message.header('ce_type')), span.spanContext().traceId, span.parentSpanContext?.spanId]);
}

async function emitAll(tx) {
  await idem.emit(tx, topic, null, 'outside', null);
  await tracer.startActiveSpan('request', async (request) => {
    const key = `${request.spanContext().traceId}-${request.spanContext().spanId}`;
    await idem.emit(tx, topic, key, 'plain', null, { headers: { tenant: 'a' } });
    await idem.emit(tx, topic, key, 'requeued', null);
    await idem.emit(tx, topic, key, 'given', null, { headers: { traceparent: given } });
  });
  for (const name of ['request', 'retry']) {
    await tracer.startActiveSpan(name, () => idem.emit(tx, topic, null, 'once', null, { onceKey: 'once' }));
  }
}

const consumer = () => new (load('kafkajs').Kafka)({ brokers: [brokers] }).consumer({ groupId: topic });
database.transaction(emitAll).then(() => idem.inbox(topic, effect, { maxAttempts: 1 }).consume(consumer, { topics: [topic] }));
