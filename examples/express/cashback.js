// Credits a cashback for each order and announces it by SMS.  A cancellation takes it back.

import { NotSent } from 'pg-idem';

const CASHBACK_CENTS = 50;

// The topic's other types.  One that is neither here nor handled becomes a dead letter, so a rolling deploy loses none.
const IGNORED_TYPES = ['order-shipped', 'order-viewed', 'placed', 'test'];

// The gateway's send makes one request, without retries of its own, and resolves to a receipt.
export function createCashback(idem, gateway) {
  const sms = idem.call('cashback-sms', { namespace: process.env.IDEM_NAMESPACE, timeout: '10s', send });

  // After a refused connection or a 429, the SMS stays due.  After any other error it may be out, and becomes UNKNOWN.
  async function send({ context }, signal) {
    try {
      return await gateway.send(context.customer, `You have earned ${context.cents} cents.`, signal);
    } catch (error) {
      if ((error.cause ?? error).code === 'ECONNREFUSED' || error.status === 429) throw new NotSent({ cause: error });
      throw error;
    }
  }

  async function credit(db, message) {
    const { order } = JSON.parse(message.value);
    const { rows: [entry] } = await db.query(`
      INSERT INTO cashback (order_id, customer_id, amount_cents)
      SELECT order_id, customer_id, $2 FROM orders WHERE order_id = $1
      RETURNING customer_id`, [order, CASHBACK_CENTS]);
    if (!entry) throw new RangeError('there is no such order');   // a dead letter
    // Customers' principals are numbers here, so none can equal this one.
    await sms.schedule(db, 'cashback-sms', order, { customer: entry.customer_id, cents: CASHBACK_CENTS });
  }

  return {
    inbox: idem.inbox('wallet', { 'order-placed': credit, 'order-cancelled': takeBack },
      { ignoredTypes: IGNORED_TYPES }),
    work: (signal) => sms.work({ concurrency: 4, signal }),
    sendDueSms: () => sms.recover(),
  };
}

async function takeBack(db, message) {
  const { order } = JSON.parse(message.value);
  await db.query(`
    INSERT INTO cashback (order_id, customer_id, amount_cents)
    SELECT order_id, customer_id, -sum(amount_cents) FROM cashback WHERE order_id = $1
    GROUP BY order_id, customer_id`, [order]);
}
