/** Continues a trace across the outbox, if the application has OpenTelemetry. */

import type * as OpenTelemetry from '@opentelemetry/api';
import { nameOf } from './faults.js';
import type { Policy } from './policy.js';

type Headers = Record<string, string | null | undefined>;

interface Message {
  readonly topic: string;
  header(name: string): Buffer | null;
}

const TRACE_HEADERS = ['traceparent', 'tracestate'];
const api = load();

function load(): typeof OpenTelemetry | undefined {
  try {
    // eslint-disable-next-line @typescript-eslint/no-require-imports -- an optional dependency
    return require('@opentelemetry/api') as typeof OpenTelemetry;
  } catch {
    return undefined; // it is not installed, or a bundler has left no require
  }
}

/** A fault of tracing must change no outcome. */
function bestEffort<Value>(policy: Policy, step: () => Value): Value | undefined {
  try {
    return step();
  } catch (error) {
    policy.warnOnce(`tracing threw ${nameOf(error)}, so traces may be incomplete`);
    return undefined;
  }
}

/** Adds the current trace, unless the caller has named one.  Like outbox_emit, JavaScript may give pairs. */
export function withTrace(policy: Policy, headers: Headers | undefined): unknown {
  const current: Headers = {};
  bestEffort(policy, () => api?.propagation.inject(api.context.active(), current));
  const given = pairsOf(headers ?? {});
  if (
    current.traceparent === undefined ||
    given === undefined ||
    given.some(([name, value]) => value !== undefined && TRACE_HEADERS.includes(name.toLowerCase()))
  ) {
    return headers;
  }
  const added = Object.entries(current).filter(([name]) => TRACE_HEADERS.includes(name));
  return Array.isArray(headers) ? [...given, ...added] : { ...headers, ...Object.fromEntries(added) };
}

/** There are none in what emit will refuse, such as a Map. */
function pairsOf(headers: object): [string, unknown][] | undefined {
  if (Array.isArray(headers)) {
    return headers as [string, unknown][];
  }
  return Object.prototype.toString.call(headers) === '[object Object]' ? Object.entries(headers) : undefined;
}

/** Runs an effect in a span of its message's trace.  The span gets no exception, whose text may quote the payload. */
export async function inEffectSpan(
  policy: Policy,
  consumer: string,
  message: Message,
  effect: () => unknown,
): Promise<unknown> {
  const started = api && bestEffort(policy, () => startSpan(api, consumer, message));
  if (!started) {
    return effect();
  }
  const { span, context } = started;
  try {
    return await api.context.with(context, effect);
  } catch (error) {
    span.setAttribute('error.type', nameOf(error)).setStatus({ code: api.SpanStatusCode.ERROR });
    throw error;
  } finally {
    bestEffort(policy, () => {
      span.end();
    });
  }
}

function startSpan(
  { context, propagation, trace, SpanKind }: typeof OpenTelemetry,
  consumer: string,
  message: Message,
): { span: OpenTelemetry.Span; context: OpenTelemetry.Context } {
  const headers = Object.fromEntries(TRACE_HEADERS.map((name) => [name, message.header(name)?.toString()]));
  const parent = propagation.extract(context.active(), headers);
  const span = trace.getTracer('idem').startSpan(
    `process ${message.topic}`,
    {
      kind: SpanKind.CONSUMER,
      attributes: {
        'messaging.system': 'kafka',
        'messaging.destination.name': message.topic,
        'idem.consumer': consumer,
      },
    },
    parent,
  );
  return { span, context: trace.setSpan(parent, span) };
}
