/**
 * A checkout with Stripe: paying, 3-D Secure, the webhook, cancelling and the refund. Read README.md first.
 *
 * A payment's row has the id of its intent before that is confirmed. So any doubt about a payment ends in the same way:
 * `outcome` looks at the intent, and cancels it unless it is too late.
 *
 * Your handlers check that an order or a payment is the customer's, and call these functions outside any transaction.
 */

import pg, { type PoolClient } from 'pg';
import { type Attempt, createIdem, fromPg, json, type Response } from 'pg-idem';
import Stripe from 'stripe';

export interface Purchase {
  order: string;
  amount: number;
  paymentMethod: string;
}

type Outcome = 'succeeded' | 'processing' | 'requires_action' | 'declined';
type RefundOutcome = 'refunded' | 'refund_failed' | 'refund_unknown';

const NAMESPACE = 'payments/live';
const TIMEOUT_MS = 10_000;
const IS_OPEN = "state IN ('PENDING', 'UNKNOWN', 'requires_action', 'processing')";
const CANNOT_CANCEL = new Set(['succeeded', 'processing', 'canceled']);

const { StripeAPIError, StripeCardError, StripeConnectionError, StripeError, StripeInvalidRequestError } =
  Stripe.errors;

// Stripe's default HTTP client repeats a request after a reset, even with its retries off, and can outlast its timeout.
const stripe = new Stripe(process.env.STRIPE_API_KEY ?? '', {
  maxNetworkRetries: 0,
  httpClient: Stripe.createFetchHttpClient(),
});

const pool = new pg.Pool({ connectionTimeoutMillis: 5000, allowExitOnIdle: true });
// Give a pool of your own this listener too. Without it, a session that is lost in one of this file's own transactions
// ends the process. The transaction itself still fails with the error.
pool.on('connect', (client) => client.on('error', () => undefined));
const database = fromPg(pool);
const idem = createIdem(database);

/** The order can't get a new payment. The message is the code for the client. */
class NotPayable extends Error {}

function deadlineIn(milliseconds = TIMEOUT_MS): number {
  return performance.now() + milliseconds;
}

/** The options of one request, which gets the time that is left. */
function until(deadline: number): Stripe.RequestOptions {
  const timeout = Math.floor(deadline - performance.now()); // the SDK ignores a fraction, and 0 too
  if (timeout <= 0) {
    throw new StripeConnectionError({ message: 'no time is left for another request' });
  }
  return { timeout };
}

/** It leaves out the message, which can quote a customer's data. Stripe's Dashboard has it under the request. */
function describe({ type, code, requestId }: Stripe.errors.StripeError): string {
  return `${type}, code ${code}, request ${requestId}`;
}

/** The first column of each row. */
async function query(text: string, ...values: unknown[]): Promise<string[]> {
  const { rows } = await pool.query<[string]>({ text, values, rowMode: 'array' });
  return rows.map(([value]) => value);
}

// What has become of a payment

/** The first caller wins. Returns the payment's intent, or '' if it will never have one. */
function keepIntent(paymentId: string, intentId: string): Promise<string> {
  return database.transaction(async (tx) => {
    // If a crash or a failover lost this commit, the payment would be declined although it was charged.
    await tx.query(
      `SELECT set_config('synchronous_commit', 'on', true)
       WHERE current_setting('synchronous_commit') IN ('off', 'local')`,
    );
    const { rows } = await tx.query(
      'UPDATE payment SET intent = coalesce(intent, $2) WHERE payment_id = $1 RETURNING intent',
      [paymentId, intentId],
    );
    return rows[0].intent;
  });
}

/** Stops the payment unless it is too late, and returns its state. After 'declined', nothing can charge it. */
async function outcome(paymentId: string, deadline: number): Promise<Outcome> {
  const intentId = await keepIntent(paymentId, ''); // this bars a `send` that is still creating its intent
  if (!intentId) {
    return 'declined';
  }
  let { status } = await stripe.paymentIntents.retrieve(intentId, {}, until(deadline));
  // Even an intent that has failed is cancelled, since a browser that has its secret could confirm it again.
  if (!CANNOT_CANCEL.has(status)) {
    ({ status } = await cancelIntent(intentId, deadline));
  }
  return status === 'canceled' ? 'declined' : (status as Outcome);
}

/** It may have succeeded meanwhile, or the webhook of a decline may have cancelled it first. */
async function cancelIntent(intentId: string, deadline: number): Promise<Stripe.PaymentIntent> {
  try {
    return await stripe.paymentIntents.cancel(intentId, {}, until(deadline));
  } catch (error) {
    if (!(error instanceof StripeInvalidRequestError)) throw error;
    const intent = await stripe.paymentIntents.retrieve(intentId, {}, until(deadline));
    if (!CANNOT_CANCEL.has(intent.status)) throw error;
    return intent;
  }
}

/** The one place that stores an outcome. A late or repeated one changes nothing. */
async function record(tx: PoolClient, paymentId: string, state: Outcome): Promise<void> {
  // This takes turns with cancelOrder, or each could miss the other's commit and neither would refund. Under
  // REPEATABLE READ, SELECT FOR UPDATE would not do.
  const { rows } = await tx.query(
    `UPDATE orders SET state = state WHERE order_id = (SELECT order_id FROM payment WHERE payment_id = $1)
     RETURNING order_id`,
    [paymentId],
  );
  const order: string = rows[0].order_id;
  const { rowCount } = await tx.query(
    `UPDATE payment SET state = $2 WHERE payment_id = $1 AND ${IS_OPEN} AND state <> $2`,
    [paymentId, state],
  );
  if (rowCount) {
    await announce(tx, paymentId, order, state);
    await refundIfCancelled(tx, order);
  }
}

async function announce(tx: PoolClient, paymentId: string, order: string, state: string): Promise<void> {
  await idem.emit(tx, 'payments', paymentId, 'payment-changed', { order, state });
}

function openPayments(condition: string, ...values: unknown[]): Promise<string[]> {
  return query(`SELECT payment_id FROM payment WHERE ${IS_OPEN} AND ${condition}`, ...values);
}

async function close(paymentId: string): Promise<void> {
  const state = await outcome(paymentId, deadlineIn());
  await database.transaction((tx) => record(tx, paymentId, state));
}

/** A payment that can't be closed now is left to the webhook, to a worker or to closeAbandoned. */
async function tryToClose(payments: string[]): Promise<void> {
  for (const paymentId of payments) {
    try {
      await close(paymentId);
    } catch (error) {
      if (!(error instanceof StripeError)) throw error;
      console.warn(`payment ${paymentId} stays open: ${describe(error)}`);
    }
  }
}

// Pay

export const pay = idem.call<Purchase, Outcome>('payment', {
  namespace: NAMESPACE,
  timeout: `${TIMEOUT_MS}ms`,
  dedupWindow: '5min',
  prepare,
  send,
  respond: ({ resourceId }, state) => json(state === 'declined' ? 402 : 201, { payment: resourceId, state }),
  settle: (tx, { resourceId }, state) => record(tx, resourceId, state),
  unknown: (tx, id) =>
    tx.query("UPDATE payment SET state = 'UNKNOWN' WHERE payment_id = $1 AND state = 'PENDING'", [id]),
});

async function prepare(tx: PoolClient, { resourceId, callKey, context }: Attempt<Purchase>): Promise<void> {
  const placed = await tx.query("SELECT FROM orders WHERE order_id = $1 AND state = 'placed'", [context.order]);
  if (!placed.rowCount) {
    throw new NotPayable('order_not_open');
  }
  const inserted = await tx.query(
    `INSERT INTO payment (payment_id, call_key, state, order_id) VALUES ($1, $2, 'PENDING', $3)
     ON CONFLICT DO NOTHING`,
    [resourceId, callKey, context.order],
  );
  if (!inserted.rowCount) {
    throw new NotPayable('order_has_payment');
  }
}

async function send(attempt: Attempt<Purchase>, _: AbortSignal, millisecondsLeft: number): Promise<Outcome> {
  const { resourceId, callKey, context } = attempt;
  const deadline = deadlineIn(millisecondsLeft); // Stripe's SDK takes no signal
  try {
    const { id } = await stripe.paymentIntents.create(
      {
        amount: context.amount,
        currency: 'eur',
        automatic_payment_methods: { enabled: true, allow_redirects: 'never' },
        metadata: { call_key: callKey, order: context.order },
      },
      { ...until(deadline), idempotencyKey: callKey },
    );
    if ((await keepIntent(resourceId, id)) === id) {
      const { status } = await stripe.paymentIntents.confirm(
        id,
        { payment_method: context.paymentMethod, use_stripe_sdk: true },
        { ...until(deadline), idempotencyKey: `${callKey}-confirm` },
      );
      if (status === 'succeeded' || status === 'processing' || status === 'requires_action') {
        return status as Outcome;
      }
    }
  } catch (error) {
    // A repeat would usually get the same error, yet it is no outcome, since this attempt or an earlier one may have
    // charged. After any other error, such as a 429 or a timeout, idem repeats the call.
    const wouldRepeat =
      error instanceof StripeCardError || error instanceof StripeInvalidRequestError || error instanceof StripeAPIError;
    if (!wouldRepeat) throw error;
    console.warn(`payment ${resourceId}: ${describe(error)}`);
  }
  return outcome(resourceId, deadline);
}

export function ask({ resourceId }: Attempt<Purchase>): Promise<Outcome> {
  return outcome(resourceId, deadlineIn());
}

/** A backup can be older than the row's intent, so here a row without one may have been charged. */
export async function askAfterRestore(attempt: Attempt<Purchase>): Promise<Outcome> {
  const search = { query: `metadata['call_key']:'${attempt.callKey}'` };
  const [found] = (await stripe.paymentIntents.search(search, until(deadlineIn()))).data;
  if (found) {
    await keepIntent(attempt.resourceId, found.id);
  } else {
    const isRecent = "payment_id = $1 AND intent IS NULL AND created_at > now() - interval '70 minutes'";
    if ((await openPayments(isRecent, attempt.resourceId)).length > 0) {
      throw new Error("Stripe's search can lag by an hour, so ask again when the payment is 70 minutes old");
    }
  }
  return ask(attempt);
}

/** Pays for an order. The order and the body, which names the payment method, identify a retry. */
export async function checkout(
  customer: number,
  key: string | undefined,
  body: Buffer,
  purchase: Purchase,
): Promise<Response> {
  const path = `/orders/${purchase.order}/payments`;
  try {
    return await pay.run(customer, key, body, purchase, { path });
  } catch (error) {
    if (!(error instanceof NotPayable)) throw error;
  }
  // Only an unused key gets here, as after a reload. It takes the place of the order's open payment.
  await tryToClose(await openPayments('order_id = $1', purchase.order));
  try {
    return await pay.run(customer, key, body, purchase, { path });
  } catch (error) {
    if (!(error instanceof NotPayable)) throw error;
    return json(409, { code: error.message });
  }
}

/** What Stripe.js needs for 3-D Secure, or null if that is over. It is fetched, since it must not be stored. */
export async function clientSecret(paymentId: string): Promise<string | null> {
  const [intentId] = await query(
    "SELECT intent FROM payment WHERE payment_id = $1 AND state = 'requires_action'",
    paymentId,
  );
  return intentId ? (await stripe.paymentIntents.retrieve(intentId, {}, until(deadlineIn()))).client_secret : null;
}

/** Takes a webhook. Events come late, twice and in any order, so each only prompts a look at Stripe. */
export async function receive(body: Buffer, signature: string): Promise<void> {
  const event = stripe.webhooks.constructEvent(body, signature, process.env.STRIPE_WEBHOOK_SECRET ?? '');
  switch (event.type) {
    case 'payment_intent.succeeded':
    case 'payment_intent.payment_failed':
    case 'payment_intent.canceled':
      for (const paymentId of await openPayments('intent = $1', event.data.object.id)) {
        await close(paymentId);
      }
      break;
    case 'refund.failed':
      await checkRefund(event.data.object.payment_intent as string); // an event has ids, and no expanded objects
      break;
  }
}

/** For lost webhooks, and for customers who have left during 3-D Secure. */
export async function closeAbandoned(): Promise<void> {
  await tryToClose(await openPayments("created_at < now() - interval '1 hour'"));
}

// Cancel and refund

export const refund = idem.call<{ intent: string }, RefundOutcome>('refund', {
  namespace: NAMESPACE,
  timeout: `${TIMEOUT_MS}ms`,
  dedupWindow: '7d',
  prepare: (tx, { resourceId, context }) =>
    tx.query('UPDATE payment SET refund_id = $1 WHERE intent = $2', [resourceId, context.intent]),
  send: ({ context }, _, millisecondsLeft) => sendRefund(context.intent, deadlineIn(millisecondsLeft)),
  settle: (tx, { resourceId }, state) => recordRefund(tx, resourceId, state),
  // Stripe has refused the refund or given no answer for the whole window, so a person has to take over.
  unknown: (tx, id) => recordRefund(tx, id, 'refund_unknown'),
});

/** Cancels the order, also while its payment is open. If that is charged, now or later, it gets refunded. */
export async function cancelOrder(order: string): Promise<void> {
  await database.transaction(async (tx) => {
    const { rowCount } = await tx.query(
      "UPDATE orders SET state = 'cancelled' WHERE order_id = $1 AND state = 'placed'",
      [order],
    );
    if (rowCount) {
      await idem.emit(tx, 'shop.orders', order, 'order-cancelled', { order });
    }
    await refundIfCancelled(tx, order);
  });
  await tryToClose(await openPayments('order_id = $1', order)); // only to spare a charge and its refund
}

async function refundIfCancelled(tx: PoolClient, order: string): Promise<void> {
  const { rows } = await tx.query<{ intent: string }>(
    `SELECT intent FROM payment JOIN orders USING (order_id)
     WHERE order_id = $1 AND orders.state = 'cancelled' AND payment.state = 'succeeded'`,
    [order],
  );
  for (const { intent } of rows) {
    await refund.schedule(tx, 'system:refund', intent, { intent });
  }
}

/** It has no key of its own, under which Stripe would replay an error. A charge is never refunded twice anyway. */
async function sendRefund(intentId: string, deadline: number): Promise<RefundOutcome> {
  // The answer to an earlier attempt may have been lost.
  if (await hasFailedRefund(intentId, deadline)) {
    return 'refund_failed';
  }
  try {
    const made = await stripe.refunds.create({ payment_intent: intentId }, until(deadline));
    return isFailed(made) ? 'refund_failed' : 'refunded'; // a pending one counts as made
  } catch (error) {
    if (!(error instanceof StripeError)) throw error;
    if (error.code === 'charge_already_refunded') {
      return 'refunded';
    }
    console.warn(`refund of ${intentId}: ${describe(error)}`);
    throw error;
  }
}

function isFailed({ status }: Stripe.Refund): boolean {
  return status === 'failed' || status === 'canceled';
}

/** Only the newest refund counts, since somebody may have made another by hand. */
async function hasFailedRefund(intentId: string, deadline: number): Promise<boolean> {
  const newest = await stripe.refunds.list({ payment_intent: intentId, limit: 1 }, until(deadline));
  return newest.data.some(isFailed);
}

async function checkRefund(intentId: string): Promise<void> {
  const [refundId] = await query('SELECT refund_id FROM payment WHERE intent = $1', intentId);
  if (refundId && (await hasFailedRefund(intentId, deadlineIn()))) {
    await database.transaction((tx) => recordRefund(tx, refundId, 'refund_failed'));
  }
}

/** A failure is final, since its webhook can overtake the answer that the refund was made. */
async function recordRefund(tx: PoolClient, refundId: string, state: RefundOutcome): Promise<void> {
  const { rows } = await tx.query<{ payment_id: string; order_id: string }>(
    "UPDATE payment SET state = $2 WHERE refund_id = $1 AND state <> 'refund_failed' RETURNING payment_id, order_id",
    [refundId, state],
  );
  for (const row of rows) {
    await announce(tx, row.payment_id, row.order_id, state);
  }
}
