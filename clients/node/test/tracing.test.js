// What a span and an event get, and that tracing changes no outcome.  tap:112_traces follows a trace through Kafka.

import assert from 'node:assert/strict';
import { it } from 'node:test';
import { context, propagation, SpanStatusCode } from '@opentelemetry/api';
import { NodeTracerProvider } from '@opentelemetry/sdk-trace-node';
import { createIdem, fromPg } from '../dist/index.js';
import { logged, logger, newPool, suite, value } from './support.js';

const RECORD = { topic: 't', partition: 0, offset: 0, eventId: 'id', value: '{}' };
const TRACE = { traceparent: `00-${'1'.repeat(32)}-${'2'.repeat(16)}-01`, tracestate: 'vendor=1' };
const database = fromPg(newPool());
const idem = createIdem(database, { logger });
const processor = { onStart() {}, onEnd() {} };
new NodeTracerProvider({ spanProcessors: [processor] }).register();

function fail() {
  throw new TypeError('secret');
}

function emitInTrace(options) {
  return context.with(propagation.extract(context.active(), { ...TRACE, baggage: 'user=secret' }), () =>
    database.transaction((tx) => idem.emit(tx, 't', 'k', 'e', {}, options)),
  );
}

suite('tracing', () => {
  it('gives a failed span no message', async (test) => {
    const onEnd = test.mock.method(processor, 'onEnd');
    await idem.inbox('c', fail, { maxAttempts: 1 }).handle(RECORD);
    assert.deepEqual(
      onEnd.mock.calls.map(({ arguments: [span] }) => [span.status, span.attributes['error.type'], span.events]),
      [[{ code: SpanStatusCode.ERROR }, 'TypeError', []]],
    );
  });

  it('leaves the baggage behind, and still refuses a Map', async () => {
    await emitInTrace();
    assert.deepEqual(Object.fromEntries(await value('SELECT headers FROM idem.outbox')), TRACE);
    await assert.rejects(emitInTrace({ headers: new Map([['tenant', 'a']]) }), /a Map/);
  });

  for (const hook of ['onStart', 'onEnd']) {
    it(`changes nothing if ${hook} fails`, async (test) => {
      test.mock.method(processor, hook, fail);
      const inbox = createIdem(database, { logger }).inbox('c', (tx) => tx.query('SELECT'), { maxAttempts: 1 });
      assert.deepEqual(await inbox.handleBatch([RECORD]), ['applied']);
      assert.match(logged.join(), /tracing threw TypeError/);
    });
  }
});
