"""POST /orders: one order for each Idempotency-Key, however often the request is sent.

Start it with "uvicorn service:app".  PGHOST, PGUSER and so on name the database.
"""

import logging
from contextlib import asynccontextmanager
from uuid import UUID

import idem
from fastapi import FastAPI, Request, Response
from fastapi.responses import JSONResponse
from idem.sqlalchemy import AsyncDatabase
from sqlalchemy import BigInteger, func
from sqlalchemy.dialects.postgresql import JSONB
from sqlalchemy.ext.asyncio import async_sessionmaker, create_async_engine
from sqlalchemy.orm import DeclarativeBase, Mapped, mapped_column

CUSTOMERS = {'Bearer token-of-asha': 42}        # in place of your own sign-in
MAX_BODY_BYTES = 100 * 1024

# A request waits 2 seconds for a connection, then it is answered with 503.
engine = create_async_engine('postgresql+psycopg://', pool_timeout=2, pool_pre_ping=True)
database = AsyncDatabase(async_sessionmaker(engine))


class Base(DeclarativeBase):
    pass


class Order(Base):
    __tablename__ = 'orders'

    order_id: Mapped[UUID] = mapped_column(primary_key=True)
    customer_id: Mapped[int] = mapped_column(BigInteger)
    details: Mapped[object] = mapped_column(JSONB)


@asynccontextmanager
async def lifespan(app):
    yield
    await engine.dispose()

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

    async def work(session, order_id):  # One transaction.  Call no bank, SMS or mail in it.
        if not body:                    # Check the order here: an exception undoes the claim.
            raise idem.BadRequest('request_malformed')
        details = func.convert_from(body, 'UTF8').cast(JSONB)       # json.loads would round long numbers
        session.add(Order(order_id=order_id, customer_id=customer, details=details))
        placed = {'order': str(order_id)}
        await idem.aio.emit(session, 'shop.orders', order_id, 'order-placed', placed)
        return idem.Response.json(201, placed)

    return send(await idem.aio.once(database, 'order', customer, key, body, work))


@app.exception_handler(idem.BadRequest)
async def malformed(request, error):
    return send(error.response)


@app.exception_handler(idem.Unavailable)
async def away(request, error):
    logging.error('%s', error)
    return problem(503, 'try_again', {'Retry-After': '1'})      # with the same key: that is safe


def send(answer):
    response = Response(answer.body, answer.status)
    for name, value in answer.headers:
        response.headers.append(name, value)
    return response


def problem(status, code, headers=None):
    return JSONResponse({'status': status, 'code': code}, status, headers, 'application/problem+json')
