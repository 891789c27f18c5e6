/**
 * What has become of a payment.
 *
 * A payment's row has the id of its intent before that is confirmed. So any doubt about a payment ends in the same way:
 * `outcome` looks at the intent, and cancels it unless it is too late.
 */

import type { PoolClient } from 'pg';
import Stripe from 'stripe';
import { NotRefundable, refundIfCancelled } from './refunds.js';
import { database, idem } from './settings.js';
import { deadlineIn, describe, stripe, until } from './stripe-api.js';
import { lock, only, query, rows } from './tables.js';

export type Reason =
  'card' | 'replaced' | 'order_cancelled' | 'abandoned' | 'cancelled_at_stripe' | 'invalid_request' | 'no_answer';

/** Why a payment is stopped. */
export interface Cause {
  reason: Reason;
  stripeCode?: string | null;
}

/** Only a declined payment has a cause. */
export interface Outcome extends Partial<Cause> {
  state: 'succeeded' | 'processing' | 'requires_action' | 'declined';
}

export interface Payment {
  intent: string | null;
  amount: number;
  currency: string;
  off_session: boolean;
  reason: Reason | null;
  stripe_code: string | null;
  /** In seconds since 1970, like Stripe's times. */
  created: number;
}

type ErrorObject = Partial<Record<'type' | 'code' | 'decline_code', string | undefined>>;

const IS_OPEN = "state IN ('PENDING', 'UNKNOWN', 'requires_action', 'processing')";
const CANNOT_CANCEL = ['succeeded', 'processing', 'canceled'] as const;

type PastCancelling = (typeof CANNOT_CANCEL)[number];

const { StripeAPIError, StripeError, StripeInvalidRequestError } = Stripe.errors;

export function paymentOf(paymentId: string): Promise<Payment> {
  return query<Payment>(
    `SELECT intent, amount, currency, off_session, reason, stripe_code,
            floor(extract(epoch FROM created_at))::bigint AS created
     FROM payment WHERE payment_id = $1`,
    paymentId,
  ).then(only);
}

async function orderOf(tx: PoolClient, paymentId: string): Promise<string> {
  const select = 'SELECT order_id FROM payment WHERE payment_id = $1';
  return only(await rows<{ order_id: string }>(tx, select, paymentId)).order_id;
}

/** The first caller wins. Returns the payment's intent, or '' if it will never have one. */
export function keepIntent(paymentId: string, intentId: string): Promise<string> {
  return database.transaction(async (tx) => {
    // If a crash or a failover lost this commit, the payment would be declined although it was charged.
    await tx.query(
      `SELECT set_config('synchronous_commit', 'on', true)
       WHERE current_setting('synchronous_commit') IN ('off', 'local')`,
    );
    const keep = 'UPDATE payment SET intent = coalesce(intent, $2) WHERE payment_id = $1 RETURNING intent';
    return only(await rows<{ intent: string }>(tx, keep, paymentId, intentId)).intent;
  });
}

/** As keepIntent, for an intent from before a restore. A renewal may have been placed again at another price. */
export async function adoptIntent(paymentId: string, intent: Stripe.PaymentIntent): Promise<string> {
  await database.transaction(async (tx) => {
    await lock(tx, await orderOf(tx, paymentId));
    await tx.query(
      `WITH changed AS (
         UPDATE payment SET amount = $2, currency = $3
         WHERE payment_id = $1 AND intent IS NULL AND (amount, lower(currency)) <> ($2, $3) RETURNING order_id)
       UPDATE orders SET amount = $2, currency = $3 WHERE order_id IN (TABLE changed)`,
      [paymentId, intent.amount, intent.currency],
    );
  });
  return keepIntent(paymentId, intent.id);
}

/** The first reason wins, and only the card's replaces it. */
async function keepReason(paymentId: string, { reason, stripeCode }: Cause): Promise<void> {
  await query(
    `UPDATE payment SET reason = $2, stripe_code = $3
     WHERE payment_id = $1 AND ${IS_OPEN} AND (reason IS NULL OR $2 = 'card')`,
    paymentId,
    reason,
    stripeCode,
  );
}

/** The reason and the code for an error object of Stripe, from an answer or from an intent's last_payment_error. */
export function whyItFailed(error: ErrorObject): Cause {
  const stripeCode = error.code ?? null;
  // Other decline codes are left out, since the customer sees this one, and must not read `stolen_card`.
  if (error.decline_code === 'authentication_required') {
    return { reason: 'card', stripeCode: 'authentication_required' };
  }
  if (error.type === 'card_error' || stripeCode === 'payment_intent_authentication_failure') {
    return { reason: 'card', stripeCode };
  }
  if (stripeCode === 'payment_intent_unexpected_state') {
    return { reason: 'cancelled_at_stripe', stripeCode };
  }
  return { reason: error.type === 'invalid_request_error' ? 'invalid_request' : 'no_answer', stripeCode };
}

/** Stops the payment unless it is too late. After 'declined', nothing can charge it. */
export async function outcome(paymentId: string, deadline: number, cause: Cause): Promise<Outcome> {
  await keepReason(paymentId, cause); // first, so that whoever finds the payment stopped also finds why
  const intentId = await keepIntent(paymentId, ''); // this bars a `send` that is still creating its intent
  if (intentId) {
    const intent = await stripe.paymentIntents.retrieve(intentId, {}, until(deadline));
    if (intent.last_payment_error) {
      await keepReason(paymentId, whyItFailed(intent.last_payment_error)); // cancelling clears it
    }
    // Even an intent that has failed is cancelled, since a browser that has its secret could confirm it again.
    const status = isPastCancelling(intent.status) ? intent.status : await cancelIntent(intentId, deadline);
    if (status !== 'canceled') {
      return { state: status };
    }
  }
  const payment = await paymentOf(paymentId);
  return { state: 'declined', reason: payment.reason ?? cause.reason, stripeCode: payment.stripe_code };
}

export function isPastCancelling(status: string): status is PastCancelling {
  return CANNOT_CANCEL.some((each) => each === status);
}

/** Returns its status. It may have succeeded meanwhile, or the webhook of a decline may have cancelled it first. */
export async function cancelIntent(intentId: string, deadline: number): Promise<PastCancelling> {
  try {
    const { status } = await stripe.paymentIntents.cancel(intentId, {}, until(deadline));
    // The SDK takes any JSON without a member `error` for a success, even the 502 of a proxy.
    if (!isPastCancelling(status)) {
      throw new StripeAPIError({ message: `the answer does not say that ${intentId} is cancelled` });
    }
    return status;
  } catch (error) {
    if (!(error instanceof StripeInvalidRequestError)) throw error;
    const { status } = await stripe.paymentIntents.retrieve(intentId, {}, until(deadline));
    if (!isPastCancelling(status)) throw error;
    return status;
  }
}

/** The one place that stores and announces an outcome. A late or repeated one changes nothing. */
export async function record(tx: PoolClient, paymentId: string, result: Outcome): Promise<void> {
  const order = await orderOf(tx, paymentId);
  await lock(tx, order); // or this and cancelOrder could each miss the other's commit, and neither would refund
  // A payment that waits for its customer keeps the reason of whoever is stopping it.
  const [changed] = await rows(
    tx,
    `UPDATE payment SET state = $2, reason = CASE $2 WHEN 'requires_action' THEN reason ELSE $3 END, stripe_code = $4
     WHERE payment_id = $1 AND ${IS_OPEN} AND state <> $2
     RETURNING order_id AS order, state, reason, stripe_code, amount, currency,
       encode(sha256(convert_to(call_key, 'UTF8')), 'hex') AS call_id`,
    paymentId,
    result.state,
    result.reason,
    result.stripeCode,
  );
  if (changed) {
    await idem.emit(tx, 'payments', paymentId, 'payment-changed', changed, { aggregateId: order });
    await refundIfCancelled(tx, order);
  }
}

export async function openPayments(condition: string, ...values: unknown[]): Promise<string[]> {
  const select = `SELECT payment_id FROM payment WHERE ${IS_OPEN} AND ${condition}`;
  return (await query<{ payment_id: string }>(select, ...values)).map((row) => row.payment_id);
}

export async function close(paymentId: string, cause: Cause): Promise<void> {
  const result = await outcome(paymentId, deadlineIn(), cause);
  await database.transaction((tx) => record(tx, paymentId, result));
}

/** In a restored or cloned database, a row may lack the intent that the original has charged, or is charging. */
export async function isCopy(): Promise<boolean> {
  const { reason } = only(await query<{ reason: string | null }>('SELECT idem_copy_reason() AS reason'));
  if (reason) {
    console.warn(`this database is a copy (${reason}), so the checkout stops no payment until idem_resume()`);
  }
  return Boolean(reason);
}

/** A payment that can't be closed now is left to the webhook, to a worker or to closeAbandoned. */
export async function tryToClose(payments: string[], reason: Reason, signal?: AbortSignal): Promise<void> {
  if (payments.length === 0 || (await isCopy())) {
    return;
  }
  for (const paymentId of payments) {
    signal?.throwIfAborted();
    try {
      await close(paymentId, { reason });
    } catch (error) {
      if (!(error instanceof StripeError)) throw error;
      console.warn(`payment ${paymentId} stays open: ${describe(error)}`);
    }
  }
}

/** Declines the order's open payment if that is still possible, so that the order can get another price. */
export async function stopPayment(order: string): Promise<void> {
  await tryToClose(await openPayments('order_id = $1', order), 'replaced');
}

/** Cancels the order, also while its payment is open. If that is charged, now or later, it gets refunded. */
export async function cancelOrder(order: string): Promise<void> {
  await database.transaction(async (tx) => {
    const cancel = "UPDATE orders SET state = 'cancelled' WHERE order_id = $1 AND state = 'placed'";
    const { rowCount } = await tx.query(cancel, [order]);
    if (rowCount) {
      await idem.emit(tx, 'shop.orders', order, 'order-cancelled', { order });
    } else if ((await lock(tx, order))?.state !== 'cancelled') {
      throw new NotRefundable('order_not_cancellable');
    }
    await refundIfCancelled(tx, order);
    // With a reason, no worker charges the payment, even if this process gets no further.
    const stop = `UPDATE payment SET reason = 'order_cancelled' WHERE order_id = $1 AND ${IS_OPEN} AND reason IS NULL`;
    await tx.query(stop, [order]);
  });
  // This is only to spare a charge and its refund.
  await tryToClose(await openPayments('order_id = $1', order), 'order_cancelled');
}
