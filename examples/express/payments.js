// A payment: one transaction before the call to the bank, and one after it.  The bank is examples/acquirer.

import { BadRequest, json } from 'pg-idem';

// The bank has a url, and a dedupWindow if it promises to remember keys for longer than that.  The window is also how
// late a first charge can be, so give it minutes.
export function createPayments(idem, bank) {
  // Nothing that is sent depends on the resource id, which changes if a failover loses the claim.
  async function capture(attempt, signal) {
    const response = await fetch(`${bank.url}/captures`, {
      method: 'POST',
      headers: { 'Idempotency-Key': attempt.callKey, 'Content-Type': 'application/json' },
      body: JSON.stringify(attempt.context),
      signal,
    });
    return verdictOf(response);
  }

  async function askStatus(attempt) {
    const response = await fetch(`${bank.url}/captures/${attempt.callKey}`, { signal: AbortSignal.timeout(10_000) });
    return verdictOf(response);
  }

  async function settle(db, attempt, verdict) {
    await db.query('UPDATE payment SET state = $2, acquirer_ref = $3 WHERE payment_id = $1',
      [attempt.resourceId, verdict.state, verdict.reference]);
    const event = { ...describe(attempt, verdict), call_id: attempt.callId };
    await idem.emit(db, 'shop.payments', attempt.resourceId, `payment-${verdict.state.toLowerCase()}`, event);
  }

  const call = idem.call('payment', {
    namespace: process.env.IDEM_NAMESPACE,
    timeout: '10s',
    dedupWindow: bank.dedupWindow,
    backoff: '5s',
    prepare,
    send: capture,
    respond: (attempt, verdict) => json(verdict.state === 'AUTHORIZED' ? 201 : 402, describe(attempt, verdict)),
    settle,
    unknown: (db, payment) =>
      db.query("UPDATE payment SET state = 'UNKNOWN' WHERE payment_id = $1 AND state = 'PENDING'", [payment]),
  });

  return {
    pay: (customer, key, body) => call.run(customer, key, body, parsePurchase(body)),
    work: (signal) => call.work({ concurrency: 4, ask: askStatus, signal }),
    recover: () => call.recover(),
    reconcile: () => call.reconcile(askStatus),
  };
}

async function prepare(db, attempt) {
  await db.query('INSERT INTO payment (payment_id, customer_id, amount_cents, currency) VALUES ($1, $2, $3, $4)',
    [attempt.resourceId, attempt.principal, attempt.context.amount_cents, attempt.context.currency]);
}

// Only a yes or a no is a result.  After an error or "unknown key", the bank may have charged all the same.
async function verdictOf(response) {
  if (!response.ok) {
    await response.body?.cancel();
    throw new Error(`the bank answered with status ${response.status}`);
  }
  const answer = await response.json();
  if (answer.status === 'approved') return { state: 'AUTHORIZED', reference: answer.acquirer_ref };
  if (answer.status === 'declined') return { state: 'DECLINED', reference: answer.acquirer_ref };
  return null;
}

// Leaves out the payment token.
function describe(attempt, verdict) {
  const { amount_cents, currency } = attempt.context;
  return { payment: attempt.resourceId, state: verdict.state, amount_cents, currency };
}

function parsePurchase(body) {
  let purchase;
  try {
    purchase = JSON.parse(body);
  } catch {
    throw new BadRequest('request_malformed');
  }
  const { amount_cents, currency, payment_method_token } = purchase ?? {};
  const valid = Number.isSafeInteger(amount_cents) && amount_cents > 0
    && matches(currency, /^[A-Z]{3}$/)
    && matches(payment_method_token, /^[\w-]{1,200}$/);
  if (!valid) throw new BadRequest('request_malformed');
  return { amount_cents, currency, payment_method_token };
}

function matches(value, pattern) {
  return typeof value === 'string' && pattern.test(value);
}
