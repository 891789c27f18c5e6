/** What has gone back to the customer is never worked out from answers or events, but copied from Stripe. */

import type { PoolClient } from 'pg';
import type Stripe from 'stripe';
import { database, idem } from './settings.js';
import { deadlineIn, stripe, until } from './stripe-api.js';
import { lock, only, query, rows } from './tables.js';

const HARMLESS_DISPUTE = new Set(['won', 'warning_needs_response', 'warning_under_review', 'warning_closed']);

/** The one place that stores Stripe's refunds and disputes. Of two copies, the one that began later stands. */
export async function copyLedger(intentId: string, deadline = deadlineIn()): Promise<void> {
  const charges = await query<{ order_id: string; payment_id: string; began: string }>(
    'SELECT order_id, payment_id, to_json(now()) AS began FROM refundable WHERE intent = $1', // a Date is too coarse
    intentId,
  );
  for (const { order_id: order, payment_id: paymentId, began } of charges) {
    const params = { payment_intent: intentId, limit: 100 };
    const refunds = await Array.fromAsync(stripe.refunds.list(params, until(deadline)));
    const disputes = await Array.fromAsync(stripe.disputes.list(params, until(deadline)));
    await database.transaction(async (tx) => {
      await lock(tx, order);
      const change = 'UPDATE payment SET copied_at = $2 WHERE payment_id = $1 AND copied_at < $2';
      const { rowCount } = await tx.query(change, [paymentId, began]);
      if (rowCount) {
        await storeRefunds(tx, paymentId, refunds);
        await storeTotals(tx, paymentId, refunds, disputes);
      }
    });
  }
}

async function storeRefunds(tx: PoolClient, paymentId: string, refunds: Stripe.Refund[]): Promise<void> {
  const known = await rows<{ stripe_id: string; key: string }>(
    tx,
    'SELECT stripe_id, key FROM refund WHERE payment_id = $1 AND stripe_id IS NOT NULL',
    paymentId,
  );
  const keyOf = new Map(known.map((row) => [row.stripe_id, row.key]));
  // The oldest comes first. A refund keeps the key that it first got, since staff can edit its metadata.
  for (const refund of refunds.toReversed()) {
    const named = refund.metadata?.refund_key;
    const key = keyOf.get(refund.id) ?? (named && ![...keyOf.values()].includes(named) ? named : refund.id);
    keyOf.set(refund.id, key);
    const state = isMade(refund) ? 'made' : 'failed';
    // If a person has closed the row without paying, a new state opens it again.
    const { rowCount } = await tx.query(
      `INSERT INTO refund AS known (payment_id, key, amount, state, stripe_id, stripe_code, created_at)
       VALUES ($1, $2, $3, $4, $5, $6, to_timestamp($7)) ON CONFLICT (payment_id, key) DO UPDATE
       SET amount = excluded.amount, state = excluded.state, stripe_id = excluded.stripe_id,
           stripe_code = excluded.stripe_code, created_at = excluded.created_at, changed_at = now(),
           paid_otherwise = nullif(known.paid_otherwise, 0)
       WHERE known.state <> excluded.state OR known.stripe_id IS NULL`,
      [paymentId, key, refund.amount, state, refund.id, refund.failure_reason, refund.created],
    );
    if (rowCount) {
      await announceRefund(tx, paymentId, key);
    }
  }
}

/** Its event has neither the type nor the state of a payment's outcome, so no consumer fulfils the order again. */
async function storeTotals(
  tx: PoolClient,
  paymentId: string,
  refunds: Stripe.Refund[],
  disputes: Stripe.Dispute[],
): Promise<void> {
  const [changed] = await rows<{ order: string }>(
    tx,
    `UPDATE payment SET state = CASE amount WHEN $2 THEN 'refunded' ELSE 'succeeded' END, refunded = $2, disputed = $3
     WHERE payment_id = $1 AND (refunded, disputed) <> ($2, $3)
     RETURNING order_id AS order, amount, currency, refunded, disputed`,
    paymentId,
    total(refunds.filter(isMade)),
    total(disputes.filter(holdsMoney)),
  );
  if (changed) {
    await idem.emit(tx, 'payments', paymentId, 'payment-adjusted', changed, { aggregateId: changed.order });
  }
}

function total(items: { amount: number }[]): number {
  return items.reduce((sum, { amount }) => sum + amount, 0);
}

/** A pending refund counts as made. */
function isMade({ status }: Stripe.Refund): boolean {
  return status !== 'failed' && status !== 'canceled';
}

function holdsMoney(dispute: Stripe.Dispute): boolean {
  if (dispute.status === 'prevented') {
    return dispute.balance_transactions.length > 0; // it was either blocked, or resolved by paying the customer
  }
  return !HARMLESS_DISPUTE.has(dispute.status);
}

export async function announceRefund(tx: PoolClient, paymentId: string, key: string): Promise<void> {
  const changed = await rows<{ order: string }>(
    tx,
    `SELECT order_id AS order, key, refund.amount, currency, refund.state, refund.stripe_code, paid_otherwise
     FROM refund JOIN payment USING (payment_id) WHERE payment_id = $1 AND key = $2`,
    paymentId,
    key,
  ).then(only);
  await idem.emit(tx, 'payments', paymentId, 'refund-changed', changed, { aggregateId: changed.order });
}
