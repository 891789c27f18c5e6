"""POST /orders: one order for each Idempotency-Key, however often the request is sent.

Start it with "uvicorn service:app".  PGHOST, PGUSER and so on name the database.
"""

import json
import logging
from contextlib import asynccontextmanager

import idem
import psycopg
from fastapi import FastAPI, Request, Response
from fastapi.concurrency import run_in_threadpool
from fastapi.responses import JSONResponse
from psycopg_pool import ConnectionPool

CUSTOMERS = {'Bearer token-of-asha': 42}        # in place of your own sign-in
MAX_BODY_BYTES = 100 * 1024

# A request waits 2 seconds for a connection, then it is answered with 503.
pool = ConnectionPool(timeout=2, open=False, check=ConnectionPool.check_connection)


@asynccontextmanager
async def lifespan(app):
    with pool:
        yield

app = FastAPI(lifespan=lifespan)


@app.post('/orders')
async def place_order(request: Request):
    customer = CUSTOMERS.get(request.headers.get('Authorization'))
    if customer is None:
        return problem(401, 'credentials_missing', {'WWW-Authenticate': 'Bearer'})
    # Two headers become one key with a comma, which idem refuses.
    key = ', '.join(request.headers.getlist('Idempotency-Key')) or None
    body = b''                          # as it was received, for the hash
    async for chunk in request.stream():
        body += chunk
        if len(body) > MAX_BODY_BYTES:
            return problem(413, 'request_too_large')

    def work(db, order):                # One transaction.  Call no bank, SMS or mail in it.
        if not body.lstrip().startswith(b'{'):          # Check the order here: an exception undoes the claim.
            raise idem.BadRequest('request_malformed')
        placed = json.dumps({'order': str(order)})
        db.execute('INSERT INTO orders (order_id, customer_id, details) VALUES (%s, %s, %s::jsonb)',
                   (order, customer, body.decode()))
        db.execute("SELECT outbox_emit('shop.orders', %s, 'order-placed', %s::jsonb)", (order, placed))
        return idem.Response(201, placed.encode())

    answer = await run_in_threadpool(idem.once, idem.Database(pool.connection), 'order', str(customer), key, body, work)
    # Committed, so it can be sent.
    response = Response(answer.body, answer.status)
    for name, value in answer.headers:
        response.headers.append(name, value)
    return response


@app.exception_handler(idem.BadRequest)
async def malformed(request, error):
    return problem(400, error.code)


@app.exception_handler(psycopg.OperationalError)
async def away(request, error):
    logging.error('%s', error)
    return problem(503, 'try_again', {'Retry-After': '1'})      # with the same key: that is safe


def problem(status, code, headers=None):
    return JSONResponse({'status': status, 'code': code}, status, headers, 'application/problem+json')
