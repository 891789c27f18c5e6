// The routes: one order or payment for each Idempotency-Key, however often the request is sent.

import express from 'express';
import { BadRequest, Unavailable } from 'pg-idem';
import { Orders } from './orders.js';

export function createApp(idem, payments, pool) {
  const app = express();
  const orders = new Orders(idem);

  app.use(['/orders', '/payments'], signIn(pool));
  // The hash needs the body as it was received.
  app.use(express.json({ type: () => true, strict: false, verify: (request, response, bytes) => { request.rawBody = bytes; } }));

  app.post('/orders', async (request, response) => {
    if (!request.rawBody?.length) return problem(response, 400, 'request_malformed');
    send(response, await orders.place(response.locals.customer, request.get('Idempotency-Key'), request.rawBody));
  });

  app.post('/orders/:order/cancellation', async (request, response) => {
    const key = request.get('Idempotency-Key');
    send(response, await orders.cancel(response.locals.customer, key, request.originalUrl, request.params.order));
  });

  app.post('/payments', async (request, response) => {
    send(response, await payments.pay(response.locals.customer, request.get('Idempotency-Key'), request.rawBody));
  });

  app.use(answerError);
  return app;
}

function signIn(pool) {
  return async (request, response, next) => {
    const [, token] = /^Bearer (.+)$/.exec(request.get('Authorization') ?? '') ?? [];
    response.locals.customer = token && await findCustomer(pool, token);
    if (!response.locals.customer) return problem(response, 401, 'credentials_missing', { 'WWW-Authenticate': 'Bearer' });
    next();
  };
}

async function findCustomer(pool, token) {
  try {
    const { rows } = await pool.query({ text: 'SELECT customer_id FROM customer WHERE token = $1', values: [token], query_timeout: 30_000 });
    return rows[0]?.customer_id;
  } catch (cause) {
    if (cause.code?.startsWith('42')) throw cause;   // a missing table or privilege, which no retry brings
    throw Object.assign(new Unavailable('the sign-in failed', { cause }), { code: cause.code });
  }
}

function answerError(error, request, response, next) {
  if (response.headersSent) return next(error);
  // The message of a database error can quote the body.
  console.error(`${request.path}: ${error.code ?? error.name}`);
  if (error instanceof BadRequest) return problem(response, 400, error.code);
  if (error instanceof Unavailable || isRefusedLogin(error)) return problem(response, 503, 'try_again', { 'Retry-After': '1' });
  // Express could not read the body.
  if (error.status === 413) return problem(response, 413, 'request_too_large');
  if (error.status < 500) return problem(response, error.status, 'request_malformed');
  problem(response, 500, 'internal_error');
}

// Somebody has to repair that, and then the same request succeeds.  The driver's own error has no severity.
function isRefusedLogin(error) {
  const cause = error.cause ?? error;
  return cause.severity === 'FATAL' || /^SASL/.test(cause.message);
}

function send(response, answer) {
  for (const [name, value] of answer.headers) response.appendHeader(name, value);
  response.status(answer.status).end(answer.body);
}

function problem(response, status, code, headers) {
  response.writeHead(status, { 'Content-Type': 'application/problem+json', ...headers });
  response.end(JSON.stringify({ status, code }));
}
