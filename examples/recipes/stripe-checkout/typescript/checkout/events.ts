/** Stripe's events come late, twice, in any order or not at all. So each only prompts a look at Stripe. */

import assert from 'node:assert';
import Stripe from 'stripe';
import { copyLedger } from './ledger.js';
import { close, isCopy, openPayments, tryToClose, whyItFailed } from './outcomes.js';
import { required } from './settings.js';
import { deadlineIn, describe, stripe, until } from './stripe-api.js';
import { only, query } from './tables.js';

const PAYMENT_EVENTS = ['payment_intent.succeeded', 'payment_intent.payment_failed', 'payment_intent.canceled'];
const LEDGER_EVENTS = [
  'refund.created',
  'refund.updated',
  'refund.failed',
  'charge.dispute.created',
  'charge.dispute.updated',
  'charge.dispute.closed',
  'charge.dispute.funds_withdrawn',
  'charge.dispute.funds_reinstated',
];

/** Takes a webhook. It reads only what is the same in each version of Stripe's API. */
export async function receive(body: Buffer, signature: string): Promise<void> {
  const { webhooks } = stripe;
  assert(webhooks.signature);
  webhooks.signature.verifyHeader(body, signature, required('STRIPE_WEBHOOK_SECRET'), webhooks.DEFAULT_TOLERANCE);
  const event: Stripe.Event = JSON.parse(body.toString());
  if (event.object !== 'event') {
    const events = [...PAYMENT_EVENTS, ...LEDGER_EVENTS].join(', ');
    throw new Error(`this is a thin event: subscribe the webhook to the snapshot events ${events}`);
  }
  if (PAYMENT_EVENTS.includes(event.type)) {
    await followIntent(event.data.object as Stripe.PaymentIntent);
  } else if (LEDGER_EVENTS.includes(event.type)) {
    await followCharge(intentOf(event));
  }
}

async function followIntent(intent: Stripe.PaymentIntent): Promise<void> {
  const error = intent.last_payment_error;
  for (const paymentId of await openPayments('intent = $1', intent.id)) {
    await close(paymentId, error ? whyItFailed(error) : { reason: 'cancelled_at_stripe' });
  }
  // The whole design assumes that this never happens, and the customer may have paid again.
  const isDeclined = "SELECT payment_id FROM payment WHERE call_key = $1 AND state = 'declined'";
  if (intent.status === 'succeeded' && (await query(isDeclined, intent.metadata.call_key)).length > 0) {
    throw new Error(`${intent.id} has succeeded, but its payment is declined: refund it in the Dashboard`);
  }
}

/** The intent of an event's refund or dispute. It is an id, since events have no expanded objects. */
function intentOf(event: Stripe.Event): string | null {
  return (event.data.object as { payment_intent?: string | null }).payment_intent ?? null;
}

async function followCharge(intentId: string | null): Promise<void> {
  if (intentId) {
    // The news of a refund can overtake its charge's.
    for (const paymentId of await openPayments('intent = $1', intentId)) {
      await close(paymentId, { reason: 'cancelled_at_stripe' });
    }
    await copyLedger(intentId);
  }
}

/** The sweep, for customers who have left during 3-D Secure and for lost webhooks. It throws if `signal` ends it. */
export async function closeAbandoned(signal?: AbortSignal): Promise<void> {
  if (await isCopy()) {
    return; // the recovery needs read_until as the backup has it
  }
  const isAbandoned = "created_at < now() - interval '1 hour' AND NOT (off_session AND state = 'PENDING')";
  await tryToClose(await openPayments(isAbandoned), 'abandoned', signal); // a renewal waits for its worker
  await readEvents(signal);
}

/** In seconds since 1970. It goes back a little, since the clocks may differ, and an event may be listed late. */
export async function lastRead(): Promise<number> {
  const { seconds } = await query<{ seconds: number }>(
    "SELECT floor(extract(epoch FROM read_until - interval '15 minutes'))::bigint AS seconds FROM stripe_events",
  ).then(only);
  return seconds;
}

export async function readEvents(signal?: AbortSignal): Promise<void> {
  const { now } = only(await query<{ now: string }>('SELECT to_json(now()) AS now'));
  const intents = new Set<string | null>();
  const params = { types: LEDGER_EVENTS, created: { gte: await lastRead() }, limit: 100 };
  for await (const event of stripe.events.list(params, until(deadlineIn()))) {
    signal?.throwIfAborted();
    intents.add(intentOf(event));
  }
  const errors = [];
  for (const intentId of intents) {
    signal?.throwIfAborted();
    try {
      await followCharge(intentId);
    } catch (error) {
      if (!(error instanceof Stripe.errors.StripeError)) throw error;
      console.warn(`the refunds and disputes of ${intentId} are not copied: ${describe(error)}`);
      errors.push(error); // it must not hold up the other charges
    }
  }
  if (errors.length > 0) {
    throw errors[0];
  }
  await query('UPDATE stripe_events SET read_until = $1 WHERE read_until < $1', now);
}
