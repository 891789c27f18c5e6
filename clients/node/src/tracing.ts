/** Continues a trace across the outbox, if the application has OpenTelemetry. */

import type * as OpenTelemetry from '@opentelemetry/api';
import { nameOf } from './faults.js';
import type { Message } from './message.js';

type Headers = Record<string, string | null | undefined>;

const TRACE_HEADERS = ['traceparent', 'tracestate'];
const api = load();

function load(): typeof OpenTelemetry | undefined {
  try {
    // eslint-disable-next-line @typescript-eslint/no-require-imports -- an optional dependency
    return require('@opentelemetry/api') as typeof OpenTelemetry;
  } catch (error) {
    if (!nameOf(error).endsWith('MODULE_NOT_FOUND')) {
      throw error;
    }
    return undefined;
  }
}

/** Adds the current trace, unless the caller has named one.  Like outbox_emit, JavaScript may give pairs. */
export function withTrace(headers: Headers | undefined): unknown {
  const current: Headers = {};
  api?.propagation.inject(api.context.active(), current);
  if (current.traceparent === undefined) {
    return headers;
  }
  const given = Array.isArray(headers) ? headers as [string, unknown][] : Object.entries(headers ?? {});
  if (given.some(([name, value]) => value !== undefined && TRACE_HEADERS.includes(name.toLowerCase()))) {
    return headers;
  }
  const added = Object.entries(current).filter(([name]) => TRACE_HEADERS.includes(name));
  return Array.isArray(headers) ? [...given, ...added] : { ...headers, ...Object.fromEntries(added) };
}

/** Runs an effect in a span of its message's trace.  The span gets no exception, whose text may quote the payload. */
export function inEffectSpan(consumer: string, message: Message, effect: () => unknown): unknown {
  if (!api) {
    return effect();
  }
  const headers = Object.fromEntries(TRACE_HEADERS.map((name) => [name, message.header(name)?.toString()]));
  const parent = api.propagation.extract(api.context.active(), headers);
  const options = {
    kind: api.SpanKind.CONSUMER,
    attributes: { 'messaging.system': 'kafka', 'messaging.destination.name': message.topic, 'idem.consumer': consumer },
  };
  return api.trace.getTracer('idem').startActiveSpan(`process ${message.topic}`, options, parent, async (span) => {
    try {
      return await effect();
    } catch (error) {
      span.setAttribute('error.type', nameOf(error)).setStatus({ code: api.SpanStatusCode.ERROR });
      throw error;
    } finally {
      span.end();
    }
  });
}
