"""The FastAPI listings of docs/existing-service.md, around a small service that was written without idem."""

import asyncio
import re
from types import SimpleNamespace
from unittest.mock import Mock

import idem
import idem.sqlalchemy
import idem.testing
import pytest
from fastapi import Depends, FastAPI, Header
from fastapi.testclient import TestClient
from pydantic import BaseModel
from sqlalchemy import NullPool, create_engine
from sqlalchemy.dialects import registry
from sqlalchemy.dialects.postgresql.psycopg import PGDialect_psycopg
from sqlalchemy.exc import IntegrityError
from sqlalchemy.ext.asyncio import AsyncSession, create_async_engine
from sqlalchemy.orm import DeclarativeBase, Mapped, Session, mapped_column, sessionmaker
from test_listings import ROOT
from test_package import sql

TABLES = """
SELECT idem.test_reset();
DROP TABLE IF EXISTS shopper, purchase;
CREATE TABLE shopper AS SELECT id, 0 AS orders FROM generate_series(1, 2) AS id;
CREATE TABLE purchase (id serial PRIMARY KEY, item text UNIQUE DEFERRABLE INITIALLY DEFERRED, margin int)"""
COUNTS = 'SELECT (SELECT count(*) FROM purchase), sum(orders) FROM shopper'


class Base(DeclarativeBase):
    pass


class Shopper(Base):
    __tablename__ = 'shopper'
    id: Mapped[int] = mapped_column(primary_key=True)
    orders: Mapped[int]


class Purchase(Base):
    __tablename__ = 'purchase'
    id: Mapped[int] = mapped_column(primary_key=True)
    item: Mapped[str]
    margin: Mapped[int]


class OrderCreate(BaseModel):
    item: str


class OrderPublic(OrderCreate):
    id: int


def create_order(session, user, data):
    user.orders += 1
    session.commit()
    order = Purchase(item=data.item, margin=31337)
    session.add(order)
    session.commit()
    if data.item == 'mistake':
        raise KeyError
    return order


def get_session():
    with Session(create_engine('postgresql+psycopg://', poolclass=NullPool)) as session:
        yield session


def current_user(user: int = Header(), session=Depends(get_session)):       # noqa: B008
    return session.get(Shopper, user)


@pytest.fixture
def shop():
    def post(item='tea', key='key-1', user=1, path='/orders'):
        headers = {'User': str(user), **({'Idempotency-Key': key} if key else {})}
        return TestClient(names['app']).post(path, json={'item': item}, headers=headers)

    sql(TABLES)
    names = {**globals(), 'app': FastAPI(), 'crud': SimpleNamespace(create_order=create_order),
             'send_confirmation': Mock()}
    section = (ROOT / 'docs/existing-service.md').read_text().partition('### FastAPI\n')[2].partition('\n#')[0]
    exec('\n'.join(re.findall('^```python$(.*?)^```$', section, re.M | re.S)), names)
    return SimpleNamespace(post=post, **names)


def test_retry_is_replayed_without_hidden_fields_or_a_second_task(shop):
    first, retry = shop.post(), shop.post()
    assert (first.status_code, first.json(), retry.json()) == (201, {'id': 1, 'item': 'tea'}, first.json())
    assert retry.headers['idempotent-replayed'] == 'true'
    shop.send_confirmation.assert_called_once_with(1)
    assert [shop.post('cake').status_code, shop.post(path='/orders?gift').status_code] == [409, 409]
    assert shop.post(key=None).status_code == 400
    assert shop.post('cake', user=2).json()['id'] == 2
    assert sql(COUNTS) == [(2, 2)]


def test_failure_undoes_what_the_helper_has_committed(shop):
    shop.post()
    with pytest.raises(KeyError):
        shop.post('mistake', 'key-2')
    with pytest.raises(IntegrityError):     # at COMMIT
        shop.post('tea', 'key-2')
    assert (sql(COUNTS), shop.send_confirmation.call_count) == ([(1, 1)], 1)


def test_helper_serves_an_asynchronous_session(shop):
    async def work(db, _):
        with shop.commits_deferred(db):
            db.add(order := Purchase(item='tea', margin=1))
            await db.commit()
        return idem.Response.json(201, order.id)

    async def main():
        engine = create_async_engine('postgresql+psycopg://', poolclass=NullPool)
        async with AsyncSession(engine, expire_on_commit=False) as session:
            return await idem.aio.once(session, 'order', 1, 'key-1', None, work)

    assert [asyncio.run(main()).body for _ in range(2)] == [b'1', b'1']
    assert sql(COUNTS) == [(1, 0)]


class RenamedDialect(PGDialect_psycopg):
    name = 'timescaledb'
    supports_statement_cache = True


def test_postgresql_under_another_dialect():
    def work(db, resource_id):
        return idem.Response.json(201, idem.emit(db, 'shop.orders', 1, 'order-placed', {}))

    def effect(db, message):
        db.add(Purchase(item='tea', margin=1))

    sql(TABLES)
    registry.register('timescaledb', __name__, 'RenamedDialect')
    sessions = sessionmaker(create_engine('timescaledb://', poolclass=NullPool))
    with sessions() as session:
        assert idem.once(session, 'order', 1, 'key-1', None, work).status == 201
    (event_id,), = sql('SELECT event_id FROM idem.outbox')
    idem.testing.deliver(idem.Inbox('purchases', idem.sqlalchemy.Database(sessions), effect), event_id=event_id)
    assert sql('SELECT item FROM purchase') == [('tea',)]


@pytest.mark.parametrize('vendor', ['sqlite', 'mysql', 'mariadb', 'oracle', 'mssql', 'microsoft'])
def test_other_databases_are_named(vendor):
    django_connection = SimpleNamespace(vendor=vendor, ensure_connection=Mock())
    with pytest.raises(idem.Misuse, match=f'needs PostgreSQL.*{vendor}'):
        idem.emit(django_connection, 'shop.orders', 1, 'order-placed', {})


def test_sqlite_is_named():
    sessions = sessionmaker(create_engine('sqlite://', poolclass=NullPool))
    with sessions() as session, pytest.raises(idem.Misuse, match='needs PostgreSQL.*sqlite'):
        idem.once(session, 'order', 1, 'key-1', None, Mock())
    with sessions() as session, pytest.raises(idem.Misuse, match='needs PostgreSQL.*sqlite'):
        idem.emit(session, 'shop.orders', 1, 'order-placed', {})
