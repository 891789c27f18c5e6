"""POST /orders: one order for each Idempotency-Key, however often the request is sent.

Start it with "uvicorn service:app".  PGHOST, PGUSER and so on name the database.
"""

import logging
from contextlib import asynccontextmanager
from typing import Annotated
from uuid import UUID

import idem
from fastapi import Depends, FastAPI, Request, Response
from fastapi.responses import JSONResponse
from sqlalchemy import BigInteger, exc, func, select
from sqlalchemy.dialects.postgresql import JSONB
from sqlalchemy.ext.asyncio import AsyncSession, async_sessionmaker, create_async_engine
from sqlalchemy.orm import DeclarativeBase, Mapped, mapped_column

MAX_BODY_BYTES = 100 * 1024

# A request waits 2 seconds for a connection, then it is answered with 503.
engine = create_async_engine('postgresql+psycopg://', pool_timeout=2, pool_pre_ping=True, hide_parameters=True)
sessions = async_sessionmaker(engine)


class Base(DeclarativeBase):
    pass


class Customer(Base):
    __tablename__ = 'customer'

    customer_id: Mapped[int] = mapped_column(BigInteger, primary_key=True)
    token: Mapped[str]


class Order(Base):
    __tablename__ = 'orders'

    order_id: Mapped[UUID] = mapped_column(primary_key=True)
    customer_id: Mapped[int] = mapped_column(BigInteger)
    details: Mapped[object] = mapped_column(JSONB)


class NotSignedIn(Exception):
    pass


async def get_session():
    async with sessions() as session:
        yield session


async def current_customer(request: Request, session: Annotated[AsyncSession, Depends(get_session)]):
    scheme, _, token = request.headers.get('Authorization', '').partition(' ')
    customer = await session.scalar(select(Customer).filter_by(token=token)) if scheme == 'Bearer' else None
    if customer is None:
        raise NotSignedIn
    return customer


class Orders:
    """It has the request's session, in which idem works too.  So a request needs one connection."""

    def __init__(self, session: Annotated[AsyncSession, Depends(get_session)]):
        self.session = session

    async def place(self, customer, key, body):
        async def work(session, order_id):  # One transaction.  Call no bank, SMS or mail in it.
            if not body:                    # Check the order here: an exception undoes the claim.
                raise idem.BadRequest('request_malformed')
            details = func.convert_from(body, 'UTF8').cast(JSONB)       # json.loads would round long numbers
            session.add(Order(order_id=order_id, customer_id=customer.customer_id, details=details))
            placed = {'order': str(order_id)}
            await idem.aio.emit(session, 'shop.orders', order_id, 'order-placed', placed)
            return idem.Response.json(201, placed)

        return await idem.aio.once(self.session, 'order', customer.customer_id, key, body, work)


@asynccontextmanager
async def lifespan(app):
    yield
    await engine.dispose()

app = FastAPI(lifespan=lifespan)


@app.post('/orders')
async def place_order(request: Request, customer: Annotated[Customer, Depends(current_customer)],
                      orders: Annotated[Orders, Depends()]):
    # Two headers become one key with a comma, which idem refuses.
    key = ', '.join(request.headers.getlist('Idempotency-Key')) or None
    body = b''                          # as it was received, for the hash
    async for chunk in request.stream():
        body += chunk
        if len(body) > MAX_BODY_BYTES:
            return problem(413, 'request_too_large')
    return send(await orders.place(customer, key, body))


@app.exception_handler(NotSignedIn)
async def unknown_customer(request, error):
    return problem(401, 'credentials_missing', {'WWW-Authenticate': 'Bearer'})


@app.exception_handler(idem.BadRequest)
async def malformed(request, error):
    return send(error.response)


@app.exception_handler(idem.Unavailable)
@app.exception_handler(exc.OperationalError)    # these two come from the sign-in
@app.exception_handler(exc.TimeoutError)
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
