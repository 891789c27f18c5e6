// Serves POST /orders and POST /payments, and finishes the payments that a request has left open.
//
// Start it with "node service.js".  PGHOST, PGUSER and so on name the database, BANK_URL the bank, and
// IDEM_NAMESPACE this service and its environment.

import pg from 'pg';
import { createIdem, fromPg } from 'pg-idem';
import { createApp } from './app.js';
import { createPayments } from './payments.js';
import { repeat } from './repeat.js';

// A request waits 2 seconds for a connection, then it is answered with 503.
const pool = new pg.Pool({ connectionTimeoutMillis: 2000 });
const idem = createIdem(fromPg(pool));
const payments = createPayments(idem, { url: process.env.BANK_URL ?? 'http://127.0.0.1:8001', dedupWindow: '5min' });

createApp(idem, payments, pool).listen(process.env.PORT ?? 3000, '127.0.0.1', (error) => {
  if (error) throw error;
  // work ends only at a fault of the deployment, such as a refused login.  The service outlasts that.
  repeat('recovery', payments.work);
});
