// Schedules an SMS, and sends it in a span of the trace that scheduled it.

import { context, propagation, ROOT_CONTEXT, trace } from '@opentelemetry/api';
import type { Attempt, Id, Idem } from 'pg-idem';

/** Your provider's client. */
export interface Gateway {
  /** Returns the provider's result. Null means no answer. */
  send(phone: string, signal: AbortSignal): Promise<string | null>;
}

interface Sms {
  phone: string;
  trace?: { traceparent?: string; tracestate?: string };
}

export function createNotifier<Tx>(idem: Idem<Tx>, gateway: Gateway) {
  const namespace = process.env.IDEM_NAMESPACE;
  if (!namespace) {
    throw new Error('set IDEM_NAMESPACE in the environment');
  }
  const sms = idem.call<Sms, string>('sms', { namespace, timeout: '10s', send });

  async function notify(tx: Tx, orderId: Id, phone: string): Promise<void> {
    const headers: Record<string, string> = {};
    propagation.inject(context.active(), headers);
    const { traceparent, tracestate } = headers; // no baggage, since operators can read a call's context
    await sms.schedule(tx, 'order-sms', orderId, { phone, trace: { traceparent, tracestate } });
  }

  function send(attempt: Attempt<Sms>, signal: AbortSignal): Promise<string | null> {
    const parent = propagation.extract(ROOT_CONTEXT, attempt.context.trace ?? {});
    return trace.getTracer('shop').startActiveSpan('send sms', {}, parent, async (span) => {
      try {
        return await gateway.send(attempt.context.phone, signal);
      } finally {
        span.end();
      }
    });
  }

  return { notify, sms };
}
