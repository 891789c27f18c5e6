/** Requests to Stripe that keep to a deadline, and their errors. */

import Stripe from 'stripe';
import { required, TIMEOUT_MS } from './settings.js';

// Stripe's default HTTP client repeats a request after a reset, even with its retries off, and can outlast its timeout.
export const stripe = new Stripe(required('STRIPE_API_KEY'), {
  maxNetworkRetries: 0,
  httpClient: Stripe.createFetchHttpClient(),
});

export function deadlineIn(milliseconds = TIMEOUT_MS): number {
  return performance.now() + milliseconds;
}

/** The options of one request, which gets the time that is left. Each page of a list gets that much. */
export function until(deadline: number): Stripe.RequestOptions {
  const timeout = Math.floor(deadline - performance.now()); // the SDK ignores a fraction, and 0 too
  if (timeout <= 0) {
    throw new Stripe.errors.StripeConnectionError({ message: 'no time is left for another request' });
  }
  return { timeout };
}

export function codeOf(error: Stripe.errors.StripeError): string | null {
  return error.code ?? null;
}

/** It leaves out the message, which can quote a customer's data. Stripe's Dashboard has it under the request. */
export function describe(error: Stripe.errors.StripeError): string {
  return `${error.type}, code ${codeOf(error)}, parameter ${error.param}, request ${error.requestId}`;
}
