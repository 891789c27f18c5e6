// What a span and an event get, and that tracing changes no outcome.  traces.pl follows a trace through Kafka.

import assert from 'node:assert/strict';
import { readFileSync } from 'node:fs';
import { it } from 'node:test';
import { fileURLToPath } from 'node:url';
import { context, propagation, SpanStatusCode, trace } from '@opentelemetry/api';
import { NodeTracerProvider } from '@opentelemetry/sdk-trace-node';
import ts from 'typescript';
import { createIdem, fromPg } from '../dist/index.js';
import { logged, logger, newPool, suite, until, value } from './support.js';

const pathOf = (relative) => fileURLToPath(new URL(relative, import.meta.url));

const RECIPE = pathOf('../../../examples/recipes/tracing/traced-sms.ts');
const MODULE = { module: ts.ModuleKind.Preserve, target: ts.ScriptTarget.ES2025 };
const RECORD = { topic: 't', partition: 0, offset: 0, eventId: 'id', value: '{}' };
const TRACE = { traceparent: `00-${'1'.repeat(32)}-${'2'.repeat(16)}-01`, tracestate: 'vendor=1' };
const database = fromPg(newPool());
const idem = createIdem(database, { logger });
const processor = { onStart() {}, onEnd() {} };
new NodeTracerProvider({ spanProcessors: [processor] }).register();

function fail() {
  throw new TypeError('secret');
}

function transactionInTrace(body) {
  return context.with(propagation.extract(context.active(), { ...TRACE, baggage: 'user=secret' }), () =>
    database.transaction(body),
  );
}

function emitInTrace(options) {
  return transactionInTrace((tx) => idem.emit(tx, 't', 'k', 'e', {}, options));
}

/** Its timeout is raised, so that a slow machine can't use it up. */
async function newNotifier() {
  const source = readFileSync(RECIPE, 'utf8')
    .replace('@opentelemetry/api', (name) => import.meta.resolve(name))
    .replace("'10s'", "'10min'");
  const { createNotifier } = await import(`data:text/javascript,${encodeURIComponent(ts.transpile(source, MODULE))}`);
  const gateway = {
    send() {
      trace.getTracer('client').startSpan('POST').end();
      return 'receipt';
    },
  };
  return createNotifier(idem, gateway);
}

/** Runs a worker until it has made all calls, and returns their spans. */
async function spansOfWork(test, call) {
  const onEnd = test.mock.method(processor, 'onEnd');
  const stop = new AbortController();
  const finished = until(() => value("SELECT bool_and(state <> 'IN_PROGRESS') FROM idem.idempotency"));
  await Promise.all([call.work({ signal: stop.signal }), finished.finally(() => stop.abort())]);
  return onEnd.mock.calls.map(({ arguments: [span] }) => span);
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

suite("the recipe's scheduled call", () => {
  it('type-checks in a strict project', () => {
    const paths = {
      'pg-idem': [pathOf('../dist/index.d.ts')],
      '@opentelemetry/api': [pathOf('node_modules/@opentelemetry/api')],
    };
    const program = ts.createProgram([RECIPE], { ...MODULE, paths, strict: true, types: [] });
    const file = program.getSourceFile(RECIPE);
    const errors = [...program.getSyntacticDiagnostics(file), ...program.getSemanticDiagnostics(file)];
    assert.equal(ts.formatDiagnostics(errors, ts.createCompilerHost({})), '');
  });

  it('joins the trace that caused it, and stores no baggage', async (test) => {
    const { notify, sms } = await newNotifier();
    await transactionInTrace((tx) => notify(tx, 7, '+15550100'));
    assert.deepEqual(await value("SELECT context->'trace' FROM idem.idempotency"), TRACE);
    const [post, send] = await spansOfWork(test, sms);
    assert.equal(`00-${post.spanContext().traceId}-${send.parentSpanContext?.spanId}-01`, TRACE.traceparent);
    assert.equal(post.parentSpanContext.spanId, send.spanContext().spanId);
  });

  it('starts a trace if it has none', async (test) => {
    const { notify, sms } = await newNotifier();
    await database.transaction((tx) => notify(tx, 7, '+15550100'));
    await database.transaction((tx) => sms.schedule(tx, 'order-sms', 8, { phone: '+15550100' }));
    const roots = (await spansOfWork(test, sms)).filter((span) => !span.parentSpanContext).map((span) => span.name);
    assert.deepEqual(roots, ['send sms', 'send sms']);
  });
});
