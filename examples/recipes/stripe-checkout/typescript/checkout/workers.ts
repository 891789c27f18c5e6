/** All that runs in the background. */

import { setTimeout as sleep } from 'node:timers/promises';
import Stripe from 'stripe';
import { closeAbandoned } from './events.js';
import { ask, pay, renewal } from './payments.js';
import { askRefund, refund } from './refunds.js';
import { describe } from './stripe-api.js';

const SWEEP_MS = 300_000;

/** Runs the workers and the sweep until SIGTERM, Ctrl-C or `stop`. If one worker fails, all stop, and it rejects. */
export async function work(stop?: AbortSignal): Promise<void> {
  const ending = new AbortController();
  const end = () => ending.abort();
  const signal = stop ? AbortSignal.any([stop, ending.signal]) : ending.signal;
  process.once('SIGTERM', end).once('SIGINT', end);
  void sweep(signal); // it is safe to cut off at any point, so nothing waits for it
  const workers = [
    pay.work({ concurrency: 8, ask, signal }),
    renewal.work({ concurrency: 4, ask, signal }),
    refund.work({ concurrency: 4, ask: askRefund, signal }),
  ];
  await Promise.allSettled(workers.map((worker) => worker.finally(end)));
  process.off('SIGTERM', end).off('SIGINT', end);
  await Promise.all(workers); // only now, since a rejection may end the process while the others have open calls
}

async function sweep(signal: AbortSignal): Promise<void> {
  while (!signal.aborted) {
    try {
      await closeAbandoned(signal);
    } catch (error) {
      if (error !== signal.reason) {
        console.error('the sweep has failed:', error instanceof Stripe.errors.StripeError ? describe(error) : error);
      }
    }
    await sleep(SWEEP_MS, undefined, { signal }).catch(() => undefined); // it rejects only at the stop
  }
}
