"""Ordinary values in JSON and in messages."""

import json
import subprocess
import sys
from datetime import UTC, date, datetime
from decimal import Decimal
from typing import Generic, TypeVar
from uuid import UUID

import idem
import psycopg
from idem._common.warnings import warn_once
from psycopg.types.json import set_json_dumps
from pydantic import BaseModel, Field
from sqlalchemy import create_engine, orm
from support import DATABASE, Case, nothing, payment, sql

ID = UUID(int=10)
DOCUMENT = {
    'id': ID,
    'price': Decimal('12345678901234567.10'),
    'day': date(2030, 1, 2),
    'at': datetime(2030, 1, 2, 3, 4, tzinfo=UTC),
    'share': 0.1,
}
AS_JSON = {
    'id': str(ID),
    'price': '12345678901234567.10',
    'day': '2030-01-02',
    'at': '2030-01-02T03:04:00+00:00',
    'share': 0.1,
}


class Documents(Case):
    def test_response_event_and_context(self):
        self.assertEqual(idem.Response.json(200, DOCUMENT).body, json.dumps(AS_JSON).encode())
        engine = create_engine('postgresql+psycopg://')
        self.addCleanup(engine.dispose)
        with psycopg.connect() as db, orm.Session(engine) as session, session.begin():
            for writer in db, session:
                idem.emit(writer, 't', ID, 'e', DOCUMENT)
        self.assertEqual(sql('SELECT payload FROM idem.outbox'), [(AS_JSON,)] * 2)

        pay = payment(
            send=lambda attempt, _: attempt.context['price'], respond=lambda _, price: idem.Response.json(201, price)
        )
        self.assertEqual(pay.run(1, 'k', None, DOCUMENT).body, b'"12345678901234567.10"')
        self.assertRaises(TypeError, idem.Response.json, 200, {1})

    def test_decimals_and_keys(self):
        document = [{ID: [Decimal(text) for text in ('0E-8', '1E-8', '1E+2', '1E+999999')]}]
        self.assertEqual(
            json.loads(idem.Response.json(200, document).body),
            [{str(ID): ['0.00000000', '0.00000001', '100', '1E+999999']}],
        )

    def test_keys_of_a_frozendict(self):
        document = frozendict({ID: frozendict({date(2030, 1, 2): Decimal('1.10')})})
        self.assertEqual(json.loads(idem.Response.json(200, document).body), {str(ID): {'2030-01-02': '1.10'}})

    def test_dumps_of_the_application_comes_first(self):
        with psycopg.connect() as db:
            set_json_dumps(lambda document: json.dumps(document, default=float), db)
            idem.emit(db, 't', 'k', 'e', [Decimal('4.5')])
        self.assertEqual(sql('SELECT payload::text FROM idem.outbox'), [('[4.5]',)])

    def test_string_with_an_object(self):
        warn_once.cache_clear()
        with psycopg.connect() as db:
            with self.assertNoLogs('idem'):
                idem.emit(db, 't', 'k', 'e', '{name}')
            with self.assertLogs('idem') as logs:
                idem.emit(db, 't', 'k', 'e', '{"a": 1}')
                self.assertEqual(idem.Response.json(200, '{}').body, b'"{}"')
        self.assertRegex('\n'.join(logs.output), r'\A.*pass bytes.*\Z')
        self.assertEqual(sql('SELECT payload FROM idem.outbox ORDER BY seq'), [('{name}',), ('{"a": 1}',)])


class Messages(Case):
    def test_integers_and_uuids_are_their_text(self):
        ids = [8812, b'8812', ID, str(ID)]
        messages = [idem.Message('t', 0, 0, id, id, None, []) for id in ids]
        outcomes = idem.Inbox('c', DATABASE, nothing).handle_batch(messages)
        self.assertEqual(outcomes, ['applied', 'duplicate'] * 2)

    def test_letter_of_a_deserialized_message(self):
        with self.assertLogs('idem'):
            idem.Inbox('c', DATABASE, lambda *_: int('')).handle(idem.Message('t', 0, 0, 1, 7, {'a': ID}, []))
        ((key, value),) = sql('SELECT key, value FROM idem.dead_letter')
        self.assertEqual((key, json.loads(value)), (b'7', {'a': str(ID)}))


class Names(Case):
    def test_type_arguments_at_run_time(self):
        result = TypeVar('result')

        class Payment(Generic[result], idem.Call[result]):
            pass

        for kind in Payment[str], idem.Call[str], idem.Call[str, idem.Connection]:
            self.setUp()
            self.assertEqual(payment(kind).run(1, 'k', None).status, 201)

    def test_dump_of_a_model_keeps_its_excluded_fields_out_of_the_context(self):
        class Purchase(BaseModel):
            cents: int = 4990
            cvc: str = Field('123', exclude=True)

        payment(send=lambda *_: None).run(1, 'k', None, context=Purchase().model_dump(mode='json'))
        self.assertEqual(sql("SELECT context - 'call_key' FROM idem.idempotency"), [({'cents': 4990},)])

    def test_adapters_need_no_import(self):
        code = 'import idem, sys; assert not {"django", "sqlalchemy"} & sys.modules.keys(); idem.sqlalchemy.Database'
        subprocess.run([sys.executable, '-c', code], check=True)

    def test_pool_in_place_of_a_connection(self):
        inbox = idem.Inbox('c', DATABASE.transaction, nothing)
        with self.assertLogs('idem'):
            self.assertRaisesRegex(TypeError, 'idem.Database', inbox.handle_requeued)
