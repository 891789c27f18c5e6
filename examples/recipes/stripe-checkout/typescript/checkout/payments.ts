/** Paying for an order: by a customer who waits for the answer, or by a worker that renews a subscription. */

import type { PoolClient } from 'pg';
import { type Attempt, type Id, json, type Key, type Response } from 'pg-idem';
import Stripe from 'stripe';
import {
  adoptIntent,
  keepIntent,
  type Outcome,
  outcome,
  type Payment,
  paymentOf,
  type Reason,
  record,
  stopPayment,
  whyItFailed,
} from './outcomes.js';
import { database, idem, NAMESPACE, TIMEOUT_MS } from './settings.js';
import { deadlineIn, describe, stripe, until } from './stripe-api.js';
import { lock, only, query, requireAmount, requireId, rows } from './tables.js';

export interface Purchase {
  order: string;
  /** What the customer has seen. */
  amount: number;
  paymentMethod: string;
  /** With it, the card is saved. */
  stripeCustomer?: string | undefined;
}

export interface RenewalOrder {
  customer: Id;
  /** The id of one customer's subscription. */
  subscription: string;
  /** The first day that the order pays for, such as '2027-03-01'. */
  period: string;
  amount: number;
  currency: string;
  stripeCustomer: string;
  paymentMethod: string;
}

/** It is stored with the call. */
interface PaymentContext {
  order: string;
  amount: number;
  payment_method: string;
  stripe_customer: string | null;
  off_session: boolean;
}

export type PaymentAttempt = Attempt<PaymentContext>;

const STATUS_OF_REASON: Record<Reason, number> = {
  card: 402, // only this one says anything about the card
  replaced: 409,
  order_cancelled: 409,
  abandoned: 409,
  cancelled_at_stripe: 409,
  invalid_request: 424,
  no_answer: 424,
};

const { StripeAPIError, StripeCardError, StripeInvalidRequestError } = Stripe.errors;

/** The order can't get a new payment. The message is the code for the client. */
export class NotPayable extends Error {
  override name = 'NotPayable';
}

const shared = { namespace: NAMESPACE, timeout: `${TIMEOUT_MS}ms`, prepare, send, respond, settle } as const;

export const pay = idem.call<PaymentContext, Outcome>('payment', { ...shared, dedupWindow: '5min', unknown });

// A repeat is safe at any time, so the window only says when a renewal is given up.
export const renewal = idem.call<PaymentContext, Outcome>('renewal', { ...shared, dedupWindow: '30d' });

async function prepare(tx: PoolClient, { resourceId, callKey, context }: PaymentAttempt): Promise<void> {
  const order = await lock(tx, context.order);
  if (order?.state !== 'placed') {
    throw new NotPayable('order_not_open');
  }
  if (order.amount !== context.amount) {
    throw new NotPayable('order_changed');
  }
  if (order.amount <= 0) {
    throw new NotPayable('nothing_to_pay');
  }
  const card = [context.stripe_customer, context.payment_method, context.off_session];
  const { rowCount } = await tx.query(
    `INSERT INTO payment (state, payment_id, call_key, order_id, amount, currency,
                          stripe_customer, payment_method, off_session)
     VALUES ('PENDING', $1, $2, $3, $4, $5, $6, $7, $8) ON CONFLICT DO NOTHING`,
    [resourceId, callKey, context.order, order.amount, order.currency, ...card],
  );
  if (!rowCount) {
    throw new NotPayable('order_has_payment');
  }
}

/** A renewal has no key, under which Stripe would replay an error. Its one intent can only succeed once anyway. */
function options(payment: Payment, idempotencyKey: string, deadline: number): Stripe.RequestOptions {
  return payment.off_session ? until(deadline) : { ...until(deadline), idempotencyKey };
}

/** The intent that the payment had before a restore or a failover lost it, if there is one. */
export async function findIntent(
  attempt: PaymentAttempt,
  payment: Payment,
  deadline: number,
): Promise<Stripe.PaymentIntent | undefined> {
  const params: Stripe.PaymentIntentListParams = { limit: 100 };
  if (payment.off_session && attempt.context.stripe_customer) {
    params.customer = attempt.context.stripe_customer;
  } else {
    // It was created within the call's window, and the clocks may differ by ten minutes.
    params.created = { gte: payment.created - 600, lte: payment.created + 900 };
  }
  const intents = await Array.fromAsync(stripe.paymentIntents.list(params, until(deadline)));
  const own = intents.filter(({ metadata }) => metadata.call_key === attempt.callKey);
  // A renewal can have created several, but only one of them was ever confirmed or cancelled.
  const used = own.find((intent) => intent.status !== 'requires_payment_method' || intent.last_payment_error);
  return used ?? own[0];
}

async function createIntent(attempt: PaymentAttempt, payment: Payment, deadline: number): Promise<string> {
  // After a restore, the billing job places lost renewals again, and no customer would notice that they were paid.
  const earlier = payment.off_session && (await findIntent(attempt, payment, deadline));
  if (earlier) {
    return adoptIntent(attempt.resourceId, earlier);
  }
  const { callKey, context } = attempt;
  const params: Stripe.PaymentIntentCreateParams = {
    amount: payment.amount,
    currency: payment.currency.toLowerCase(),
    allowed_payment_method_types: ['card'],
    metadata: { namespace: NAMESPACE, call_key: callKey, order: context.order },
  };
  if (context.stripe_customer) {
    params.customer = context.stripe_customer;
    if (!payment.off_session) {
      params.setup_future_usage = 'off_session';
    }
  }
  return requireIntent(await stripe.paymentIntents.create(params, options(payment, callKey, deadline))).id;
}

async function confirmIntent(
  { callKey, context }: PaymentAttempt,
  payment: Payment,
  intentId: string,
  deadline: number,
): Promise<string> {
  const session = payment.off_session ? { off_session: true } : { use_stripe_sdk: true };
  const intent = await stripe.paymentIntents.confirm(
    intentId,
    { payment_method: context.payment_method, ...session },
    options(payment, `${callKey}-confirm`, deadline),
  );
  return requireIntent(intent).status;
}

/** The SDK takes any JSON without a member `error` for a success, even the 502 of a proxy. */
function requireIntent(answer: Stripe.PaymentIntent): Stripe.PaymentIntent {
  if (answer.object !== 'payment_intent') {
    throw new StripeAPIError({ message: 'the answer is no payment intent' });
  }
  return answer;
}

async function send(attempt: PaymentAttempt, _: AbortSignal, millisecondsLeft: number): Promise<Outcome> {
  const paymentId = attempt.resourceId;
  const deadline = deadlineIn(millisecondsLeft); // Stripe's SDK takes no signal
  const payment = await paymentOf(paymentId);
  if (payment.reason) {
    return outcome(paymentId, deadline, { reason: payment.reason }); // somebody has begun to stop it
  }
  try {
    const intentId = await keepIntent(paymentId, payment.intent || (await createIntent(attempt, payment, deadline)));
    if (intentId) {
      const status = await confirmIntent(attempt, payment, intentId, deadline);
      if (status === 'succeeded' || status === 'processing' || status === 'requires_action') {
        return { state: status };
      }
    }
  } catch (error) {
    const isAnswer =
      error instanceof StripeCardError || error instanceof StripeInvalidRequestError || error instanceof StripeAPIError;
    if (!isAnswer) throw error;
    console.warn(`payment ${paymentId}: ${describe(error)}`);
    const cause = whyItFailed({ type: error.rawType, code: error.code, decline_code: error.decline_code });
    // idem repeats the call after these two, as after a 429 or a timeout. A 409 means that it is still running.
    if (error.statusCode === 409 || (payment.off_session && cause.reason === 'no_answer')) throw error;
    // An error is no outcome, since this attempt or an earlier one may have charged.
    return outcome(paymentId, deadline, cause);
  }
  return outcome(paymentId, deadline, { reason: 'cancelled_at_stripe' });
}

function respond({ resourceId }: PaymentAttempt, { state, reason, stripeCode }: Outcome): Response {
  const status = reason ? STATUS_OF_REASON[reason] : 201;
  return json(status, { payment: resourceId, state, reason: reason ?? null, stripe_code: stripeCode ?? null });
}

function settle(tx: PoolClient, { resourceId }: PaymentAttempt, result: Outcome): Promise<void> {
  return record(tx, resourceId, result);
}

async function unknown(tx: PoolClient, paymentId: string): Promise<void> {
  await tx.query("UPDATE payment SET state = 'UNKNOWN' WHERE payment_id = $1 AND state = 'PENDING'", [paymentId]);
}

export function ask({ resourceId }: PaymentAttempt): Promise<Outcome> {
  return outcome(resourceId, deadlineIn(), { reason: 'no_answer' });
}

/**
 * Pays for an order, if it costs the amount that the customer has seen.
 *
 * The order and the body, which names the payment method, identify a retry.
 */
export async function checkout(customer: Id, key: Key, body: Uint8Array, purchase: Purchase): Promise<Response> {
  const { order, amount, paymentMethod, stripeCustomer = null } = purchase;
  requireAmount(amount);
  const context = { order, amount, payment_method: paymentMethod, stripe_customer: stripeCustomer, off_session: false };
  const run = () => pay.run(customer, key, body, context, { path: `/orders/${order}/payments` });
  try {
    return await run();
  } catch (error) {
    if (!(error instanceof NotPayable)) throw error;
    // Only an unused key gets here, as after a reload. It takes the place of the order's open payment.
    if (error.message === 'order_has_payment') {
      await stopPayment(order);
    }
  }
  try {
    return await run();
  } catch (error) {
    if (!(error instanceof NotPayable)) throw error;
    return json(409, { code: error.message });
  }
}

/** What Stripe.js needs for 3-D Secure, or null if that is over. It is fetched, since it must not be stored. */
export async function clientSecret(paymentId: string): Promise<string | null> {
  const [found] = await query<{ intent: string }>(
    "SELECT intent FROM payment WHERE payment_id = $1 AND state = 'requires_action'",
    paymentId,
  );
  return found ? (await stripe.paymentIntents.retrieve(found.intent, {}, until(deadlineIn()))).client_secret : null;
}

/**
 * Places the order for a subscription's period, and has a worker pay it with a saved card. Returns the order.
 *
 * A repeat changes nothing. Throws NotPayable if the amount is not above zero.
 */
export async function renew(renewalOrder: RenewalOrder): Promise<string> {
  const { customer, subscription, period, amount, currency, stripeCustomer, paymentMethod } = renewalOrder;
  requireId(subscription, 'subscription');
  requireAmount(amount);
  if (!/^\d{4}-\d{2}-\d{2}$/.test(period)) {
    throw new TypeError("a period is a string such as '2027-03-01', since a Date's day depends on the time zone");
  }
  return database.transaction(async (tx) => {
    // The id is the same for each run of the billing job, and after a restore.
    const derive = "SELECT md5($1 || to_char($2::date, ':YYYY-MM-DD'))::uuid AS order";
    const { order } = only(await rows<{ order: string }>(tx, derive, subscription, period));
    const inserted = await tx.query(
      `INSERT INTO orders (order_id, customer, amount, currency, subscription, period)
       VALUES ($1, $2, $3, $4, $5, $6) ON CONFLICT (order_id) DO NOTHING`,
      [order, customer, amount, currency, subscription, period],
    );
    if (inserted.rowCount) {
      await scheduleRenewal(tx, order, 'first', stripeCustomer, paymentMethod);
      return order;
    }
    const own = await tx.query('SELECT FROM orders WHERE order_id = $1 AND customer = $2', [order, customer]);
    if (!own.rowCount) {
      throw new Error("the subscription is another customer's: pass the id of a subscription, not of a plan");
    }
    return order;
  });
}

/** Has a worker try a declined order again with a saved card, once for each key. Throws NotPayable. */
export async function retryRenewal(
  order: string,
  key: string,
  stripeCustomer: string,
  paymentMethod: string,
): Promise<void> {
  requireId(key, 'key');
  await database.transaction((tx) => scheduleRenewal(tx, order, `retry:${key}`, stripeCustomer, paymentMethod));
}

async function scheduleRenewal(
  tx: PoolClient,
  order: string,
  key: string,
  stripeCustomer: string,
  paymentMethod: string,
): Promise<void> {
  requireId(stripeCustomer, 'stripe_customer');
  requireId(paymentMethod, 'payment_method');
  const locked = await lock(tx, order);
  if (!locked) {
    throw new NotPayable('order_not_open');
  }
  const card = { payment_method: paymentMethod, stripe_customer: stripeCustomer, off_session: true };
  await renewal.schedule(tx, 'system:renewal', `${order}:${key}`, { order, amount: locked.amount, ...card });
}
