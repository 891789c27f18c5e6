/** Brings a restored database up to date with Stripe, during the pause in which repeated events can be found. */

import type Stripe from 'stripe';
import { lastRead, readEvents } from './events.js';
import { announceRefund } from './ledger.js';
import {
  adoptIntent,
  cancelIntent,
  close,
  isPastCancelling,
  openPayments,
  type Outcome,
  paymentOf,
  record,
} from './outcomes.js';
import { ask, findIntent, pay, type PaymentAttempt, renewal } from './payments.js';
import { lockCharge, lookUpRefund, refund } from './refunds.js';
import { database, NAMESPACE } from './settings.js';
import { deadlineIn, stripe, until } from './stripe-api.js';
import { lock, only, query, requireAmount, rows } from './tables.js';

/** idem's script lost-calls names an operation of the open calls. Once that is idle, name 'lost-payments'. */
export async function reconcileAfterRestore(operation: string | undefined): Promise<void> {
  switch (operation) {
    case 'payment':
      return pay.reconcile(askAfterRestore);
    case 'renewal':
      return renewal.reconcile(askAfterRestore);
    case 'refund':
      return refund.reconcile((attempt) => lookUpRefund(attempt, deadlineIn()));
    case 'lost-payments':
      return findLostPayments();
    default:
      throw new Error(`${operation} is not an operation of the checkout, so reconcile it yourself`);
  }
}

/** A backup can be older than the row's intent, so here a row without one may have been charged. */
export async function askAfterRestore(attempt: PaymentAttempt): Promise<Outcome | null> {
  const payment = await paymentOf(attempt.resourceId);
  const found = payment.intent === null && (await findIntent(attempt, payment, deadlineIn()));
  const intentId = found ? await adoptIntent(attempt.resourceId, found) : payment.intent;
  if (payment.off_session && !(intentId && (await isDecided(intentId)))) {
    return null; // the renewal goes on after the resume
  }
  return ask(attempt);
}

async function isDecided(intentId: string): Promise<boolean> {
  const { status } = await stripe.paymentIntents.retrieve(intentId, {}, until(deadlineIn()));
  return isPastCancelling(status);
}

/** A payment that began after the backup has no row, so its order could be paid again. */
async function findLostPayments(): Promise<void> {
  const withoutOrder: string[] = [];
  const params = { created: { gte: await lastRead() }, limit: 100 };
  for await (const intent of stripe.paymentIntents.list(params, until(deadlineIn()))) {
    if (intent.metadata.namespace !== NAMESPACE) {
      continue;
    }
    const [known] = await query<{ payment_id: string; intent: string | null }>(
      'SELECT payment_id, intent FROM payment WHERE call_key = $1',
      intent.metadata.call_key,
    );
    if (known) {
      // A row without its charge is of a renewal that was placed again just now.
      if (known.intent === null && isCharged(intent.status)) {
        await adoptIntent(known.payment_id, intent);
        await close(known.payment_id, { reason: 'no_answer' });
      }
      continue;
    }
    const status = isPastCancelling(intent.status) ? intent.status : await cancelIntent(intent.id, deadlineIn());
    if (isCharged(status) && !(await putBack(intent, { state: status }))) {
      withoutOrder.push(`${intent.id} of order ${intent.metadata.order}`);
    }
  }
  if (withoutOrder.length > 0) {
    throw new Error(`put back the orders of these charges, and run this again: ${withoutOrder.join(', ')}`);
  }
  for (const paymentId of await openPayments("state IN ('requires_action', 'processing')")) {
    await close(paymentId, { reason: 'abandoned' });
  }
  await readEvents();
}

function isCharged(status: string): status is 'succeeded' | 'processing' {
  return status === 'succeeded' || status === 'processing';
}

/** Returns false if the order is lost too. */
async function putBack(intent: Stripe.PaymentIntent, result: Outcome): Promise<boolean> {
  const { order, call_key: callKey } = intent.metadata as { order: string; call_key: string };
  // The original had declined such a payment, or there would be no other.
  for (const paymentId of await openPayments('order_id = $1', order)) {
    await close(paymentId, { reason: 'replaced' });
  }
  return database.transaction(async (tx) => {
    const locked = await lock(tx, order);
    if (!locked) {
      return false;
    }
    if (locked.amount !== intent.amount || locked.currency.toLowerCase() !== intent.currency) {
      const change = 'UPDATE orders SET amount = $2, currency = $3 WHERE order_id = $1';
      await tx.query(change, [order, intent.amount, intent.currency]);
    }
    const { payment_id: paymentId } = await rows<{ payment_id: string }>(
      tx,
      `INSERT INTO payment (payment_id, state, order_id, amount, currency,
                            call_key, intent, stripe_customer, payment_method, created_at)
       SELECT gen_random_uuid(), 'UNKNOWN', order_id, amount, currency, $2, $3, $4, $5, to_timestamp($6)
       FROM orders WHERE order_id = $1 RETURNING payment_id`,
      order,
      callKey,
      intent.id,
      intent.customer,
      intent.payment_method,
      intent.created,
    ).then(only);
    await record(tx, paymentId, result);
    return true;
  });
}

/** Repeats a closeRefund that the restore has lost. The person has paid already, whatever the rows now say. */
export async function closeRefundAgain(order: string, key: string, paidOtherwise = 0): Promise<void> {
  requireAmount(paidOtherwise);
  await database.transaction(async (tx) => {
    if (!only(await rows<{ reason: string | null }>(tx, 'SELECT idem_copy_reason() AS reason')).reason) {
      throw new Error('closeRefundAgain is only for a restored database, before idem_resume()');
    }
    const { payment_id: paymentId } = await lockCharge(tx, order);
    if (paidOtherwise) {
      // The refund's row may be lost too.
      await tx.query(
        "INSERT INTO refund (payment_id, key, amount, state) VALUES ($1, $2, $3, 'failed') ON CONFLICT DO NOTHING",
        [paymentId, key, paidOtherwise],
      );
    }
    const { rowCount } = await tx.query(
      `UPDATE refund SET paid_otherwise = $3, state = CASE state WHEN 'due' THEN 'failed' ELSE state END
       WHERE payment_id = $1 AND key = $2`,
      [paymentId, key, paidOtherwise],
    );
    if (rowCount) {
      await announceRefund(tx, paymentId, key);
    }
  });
}
