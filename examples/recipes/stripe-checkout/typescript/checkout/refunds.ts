/** A refund is a row with a key and an amount before it is a call. One that does not go through reaches a person. */

import type { PoolClient } from 'pg';
import type { Attempt } from 'pg-idem';
import Stripe from 'stripe';
import { announceRefund, copyLedger } from './ledger.js';
import { database, idem, NAMESPACE, TIMEOUT_MS } from './settings.js';
import { codeOf, deadlineIn, describe, stripe, until } from './stripe-api.js';
import { lock, only, query, requireAmount, requireId, rows } from './tables.js';

/** A row of the view `refundable`. */
interface Charge {
  order_id: string;
  payment_id: string;
  intent: string;
  disputed: number;
  rest: number;
}

interface RefundContext {
  order: string;
  payment: string;
  intent: string;
  key: string;
  amount: number;
}

interface RefundOutcome {
  state: 'made' | 'failed' | 'unknown';
  stripeCode?: string | null;
}

const { StripeCardError, StripeInvalidRequestError } = Stripe.errors;

/** Nothing was cancelled, refunded or closed. The message is the code for the client. */
export class NotRefundable extends Error {
  override name = 'NotRefundable';
}

export const refund = idem.call<RefundContext, RefundOutcome>('refund', {
  namespace: NAMESPACE,
  timeout: `${TIMEOUT_MS}ms`,
  dedupWindow: '23h', // Stripe keeps a key for 24
  send: (attempt, _, millisecondsLeft) => sendRefund(attempt, deadlineIn(millisecondsLeft)),
  settle: settleRefund,
});

export async function refundIfCancelled(tx: PoolClient, order: string): Promise<void> {
  if ((await lock(tx, order))?.state === 'cancelled') {
    for (const charge of await rows<Charge>(tx, 'SELECT * FROM refundable WHERE order_id = $1 AND rest > 0', order)) {
      await owe(tx, charge, 'order-cancelled', charge.rest);
    }
  }
}

/** Has a worker refund the amount, once for each order and key. Throws NotRefundable. */
export async function refundPart(order: string, key: string, amount: number): Promise<void> {
  requireAmount(amount);
  requireId(key, 'key');
  const partKey = `part:${key}`;
  await database.transaction(async (tx) => {
    const charge = await lockCharge(tx, order);
    const [earlier] = await rows<{ amount: number }>(
      tx,
      'SELECT amount FROM refund WHERE payment_id = $1 AND key = $2',
      charge.payment_id,
      partKey,
    );
    if (earlier && earlier.amount !== amount) {
      throw new NotRefundable('key_has_other_amount');
    }
    if (!earlier && (amount <= 0 || amount > charge.rest)) {
      throw new NotRefundable('amount_out_of_range');
    }
    await owe(tx, charge, partKey, amount);
  });
}

/** Closes a row of refund_for_a_person. To pay outside Stripe, call it first, and pay only if it does not throw. */
export async function closeRefund(order: string, key: string, paidOtherwise = 0): Promise<void> {
  requireAmount(paidOtherwise);
  const charges = await query<{ intent: string }>('SELECT intent FROM refundable WHERE order_id = $1', order);
  for (const { intent } of charges) {
    await copyLedger(intent); // the money may have gone back meanwhile
  }
  await database.transaction(async (tx) => {
    const charge = await lockCharge(tx, order);
    const [found] = await rows<{ owed: number }>(
      tx,
      'SELECT owed FROM refund_for_a_person WHERE order_id = $1 AND key = $2',
      order,
      key,
    );
    if (!found) {
      throw new NotRefundable('not_owed');
    }
    if (paidOtherwise < 0 || paidOtherwise > found.owed) {
      throw new NotRefundable('amount_out_of_range');
    }
    if (paidOtherwise > Math.max(charge.rest - charge.disputed, 0)) {
      throw new NotRefundable('disputed'); // the customer's bank has taken it back
    }
    const change = 'UPDATE refund SET paid_otherwise = $3 WHERE payment_id = $1 AND key = $2';
    await tx.query(change, [charge.payment_id, key, paidOtherwise]);
    await announceRefund(tx, charge.payment_id, key);
  });
}

export async function lockCharge(tx: PoolClient, order: string): Promise<Charge> {
  await lock(tx, order);
  const [charge] = await rows<Charge>(tx, 'SELECT * FROM refundable WHERE order_id = $1', order);
  if (!charge) {
    throw new NotRefundable('order_not_paid');
  }
  return charge;
}

/** The row outlasts idem's record of the call, so a key is used once for ever. */
async function owe(tx: PoolClient, charge: Charge, key: string, amount: number): Promise<void> {
  const { order_id: order, payment_id: payment, intent } = charge;
  const { rowCount } = await tx.query(
    "INSERT INTO refund (payment_id, key, amount, state) VALUES ($1, $2, $3, 'due') ON CONFLICT DO NOTHING",
    [payment, key, amount],
  );
  if (rowCount) {
    await announceRefund(tx, payment, key);
    await refund.schedule(tx, 'system:refund', `${intent}:${key}`, { order, payment, intent, key, amount });
  }
}

/** Returns null if Stripe does not have it. */
export async function lookUpRefund(attempt: Attempt<RefundContext>, deadline: number): Promise<RefundOutcome | null> {
  const { payment, intent, key } = attempt.context;
  await copyLedger(intent, deadline);
  const { state } = await query<{ state: RefundOutcome['state'] | 'due' }>(
    'SELECT state FROM refund WHERE payment_id = $1 AND key = $2',
    payment,
    key,
  ).then(only);
  return state === 'due' ? null : { state };
}

async function sendRefund(attempt: Attempt<RefundContext>, deadline: number): Promise<RefundOutcome | null> {
  const { intent, key } = attempt.context;
  const found = await lookUpRefund(attempt, deadline); // after a restore, Stripe may have it and no longer its key
  if (found) {
    return found;
  }
  // Somebody may have refunded by hand meanwhile. A cancelled order then gets what is left, and a part is refused.
  const { rest } = only(await query<{ rest: number }>('SELECT rest FROM refundable WHERE intent = $1', intent));
  const amount = attempt.context.amount + Math.min(rest, 0);
  if (amount <= 0 || (rest < 0 && key !== 'order-cancelled')) {
    return { state: 'failed', stripeCode: 'amount_too_large' };
  }
  try {
    await stripe.refunds.create(
      { payment_intent: intent, amount, metadata: { refund_key: key } },
      { ...until(deadline), idempotencyKey: attempt.callKey },
    );
  } catch (error) {
    if (!(error instanceof StripeCardError || error instanceof StripeInvalidRequestError)) throw error;
    console.warn(`refund of ${intent}: ${describe(error)}`);
    return { state: 'failed', stripeCode: codeOf(error) };
  }
  return lookUpRefund(attempt, deadline);
}

/** For the worker, once the window is over. A repeat could refund twice by then, so a person takes over. */
export async function askRefund(attempt: Attempt<RefundContext>): Promise<RefundOutcome> {
  return (await lookUpRefund(attempt, deadlineIn())) ?? { state: 'unknown' };
}

/** Hands a refund that Stripe does not have to a person. If it turns up after all, copyLedger corrects the row. */
async function settleRefund(tx: PoolClient, attempt: Attempt<RefundContext>, result: RefundOutcome): Promise<void> {
  const { order, payment, key } = attempt.context;
  await lock(tx, order);
  const { rowCount } = await tx.query(
    `UPDATE refund SET state = $3, stripe_code = $4, changed_at = now()
     WHERE payment_id = $1 AND key = $2 AND state = 'due'`,
    [payment, key, result.state, result.stripeCode],
  );
  if (rowCount) {
    await announceRefund(tx, payment, key);
  }
}
