// Hands the events of shop.orders to the inbox of cashback.js, and sends each SMS that it has scheduled.
//
// Usage: node wallet.js BROKERS.  PGHOST, PGUSER and so on name the database.  IDEM_NAMESPACE is the same as for
// service.js.

import pg from 'pg';
import { createIdem, fromPg } from 'pg-idem';
import { createCashback } from './cashback.js';
import { consumeOrders } from './kafka.js';

// In place of your provider's client.
const gateway = {
  async send(customer, text) {
    console.log(`SMS to customer ${customer}: ${text}`);
    return 'printed';
  },
};

const idem = createIdem(fromPg(new pg.Pool({ connectionTimeoutMillis: 10000 })));
const cashback = createCashback(idem, gateway);

// When either ends, so does the other.
const stop = new AbortController();
const sending = cashback.work(stop.signal).catch(() => {   // it has logged the fault
  process.exitCode = 1;
  stop.abort();
});
await consumeOrders(cashback.inbox, 'wallet', process.argv[2], stop);
stop.abort();
await sending;   // an SMS that is cut off would become UNKNOWN
process.exit();
