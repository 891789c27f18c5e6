// Hands the events of shop.orders to the inbox of cashback.js, and sends each SMS that it has scheduled.
//
// Usage: node wallet.js BROKERS.  PGHOST, PGUSER and so on name the database.

import pg from 'pg';
import { createIdem, fromPg } from 'pg-idem';
import { createCashback } from './cashback.js';
import { consumeOrders } from './kafka.js';
import { repeat } from './repeat.js';

// In place of your provider's client.
const gateway = {
  async send(customer, text) {
    console.log(`SMS to customer ${customer}: ${text}`);
    return 'printed';
  },
};

const idem = createIdem(fromPg(new pg.Pool({ connectionTimeoutMillis: 10000 })), { strict: true });
const cashback = createCashback(idem, gateway);

const sending = repeat('SMS', cashback.sendDueSms);
await consumeOrders(cashback.inbox, 'wallet', process.argv[2]);
await sending.stop();   // an SMS that is cut off would become UNKNOWN
process.exit();
