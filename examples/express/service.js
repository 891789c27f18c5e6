// POST /orders: one order for each Idempotency-Key, however often the request is sent.
//
// Start it with "node service.js".  PGHOST, PGUSER and so on name the database.

import express from 'express';
import pg from 'pg';

const customers = new Map([['Bearer token-of-asha', 42]]);      // in place of your own sign-in

// A request waits 2 seconds for a connection and a minute for a silent server, then it is answered with 503.
const pool = new pg.Pool({ connectionTimeoutMillis: 2000, query_timeout: 60000 });
// Without these two, a connection that is lost ends the program.
pool.on('error', (error) => console.error(error.message));
pool.on('connect', (db) => db.on('error', () => {}));

const away = (error) => Object.assign(error, { status: 503 });

async function inTransaction(work) {
  const db = await pool.connect().catch((error) => { throw away(error); });
  try {
    await db.query('BEGIN');
    const result = await work(db);
    const { command } = await db.query('COMMIT');       // rolls back without an error if the work caught one
    if (command !== 'COMMIT') throw new Error('the work hid the failure of its transaction');
    db.release();
    return result;
  } catch (error) {
    const lost = error.message === 'Query read timeout' || await db.query('ROLLBACK').then(() => false, () => true);
    db.release(lost);                                   // a lost connection leaves the pool
    throw lost ? away(error) : error;
  }
}

const app = express();

app.post('/orders', express.raw({ type: () => true, limit: '100kb' }), async (request, response) => {
  const customer = customers.get(request.get('Authorization'));
  if (!customer) return problem(response, 401, 'credentials_missing', { 'WWW-Authenticate': 'Bearer' });
  const key = request.get('Idempotency-Key');
  const body = request.body ?? '';                      // as it was received, for the hash

  // Call no bank, SMS or mail in the transaction.
  const answer = await inTransaction(async (db) => {
    const one = async (sql, ...values) => (await db.query(sql, values)).rows[0];
    const claim = await one("SELECT * FROM idem_try_insert($1, $2, idem_hash($3::bytea), 'order')", customer, key, body)
      .catch((error) => { throw blame(error); });
    if (!claim.run) return claim;                       // Check the order next: an error undoes the claim.
    const order = claim.resource_id;
    await one("INSERT INTO orders (order_id, customer_id, details) VALUES ($1, $2, convert_from($3, 'UTF8')::jsonb)", order, customer, body);
    await one("SELECT outbox_emit('shop.orders', $1, 'order-placed', $2)", order, { order });
    return one('SELECT * FROM idem_complete($1, $2, $3, 201, $4::jsonb)', customer, key, claim.attempt, { order });
  });
  // Committed, so it can be sent.
  response.writeHead(answer.status, answer.headers.flat()).end(answer.body);
});

// An error of the claim names the argument at fault.  Key and body are the client's; any other is ours: a 500.
function blame(error) {
  const mistake = {
    idempotency_key: error.code === '22004' ? 'idempotency_key_missing' : 'idempotency_key_malformed',
    body: 'request_malformed',
  }[error.column];
  return mistake ? Object.assign(error, { status: 400, mistake }) : error;
}

app.use((error, request, response, next) => {
  console.error(error.message);
  // Deadlocks (40), a full server (53) and one that stops (57) pass as well.
  const status = error.status ?? { 40: 503, 53: 503, 57: 503 }[error.code?.slice(0, 2)] ?? 500;
  if (status === 503) return problem(response, 503, 'try_again', { 'Retry-After': '1' });   // with the same key
  problem(response, status, error.mistake ?? { 413: 'request_too_large', 500: 'internal_error' }[status] ?? 'request_malformed');
});

function problem(response, status, code, headers) {
  response.writeHead(status, { 'Content-Type': 'application/problem+json', ...headers });
  response.end(JSON.stringify({ status, code }));
}

app.listen(process.env.PORT ?? 3000, '127.0.0.1');
