"""The listings of the guides, and the FastAPI example."""

import os
import runpy
from datetime import timedelta
from unittest.mock import patch
from uuid import UUID

import httpx
import idem
from fastapi.testclient import TestClient
from listings import ROOT, listing_of, listings_of, run_listing
from support import DATABASE, Case, sql

ORDERS = 'DROP TABLE IF EXISTS orders; CREATE TABLE orders (order_id uuid, customer_id bigint, details jsonb)'


class Listings(Case):
    def test_guides_on_requests_and_events(self):
        def post(body='{"item": "tea"}', key='key-1'):
            return client.post('/orders', data=body, headers={'Idempotency-Key': key} if key else {})

        page, heading = 'docs/requests.md', 'A complete handler'
        sql('DROP TABLE IF EXISTS orders;' + listing_of(page, heading, 'sql').replace('shop_app', 'CURRENT_USER'))
        client = run_listing(page, heading, __name__='shop').app.test_client()
        first, second = post(), post()
        self.assertEqual((first.status_code, second.status_code, first.json), (201, 201, second.json))
        self.assertEqual([reply.headers.get('idempotent-replayed') for reply in (first, second)], [None, 'true'])
        refused = post('{"item": "cake"}'), post(key=None), post('{', 'key-2')
        self.assertEqual(
            [(reply.status_code, reply.json['code']) for reply in refused],
            [(409, 'idempotency_key_reused'), (400, 'idempotency_key_missing'), (400, 'request_malformed')],
        )
        wrong_keys = 'k' * 256, 'a\tb', 'null', 'undefined', str(UUID(int=0)), 's123,2027', '"\u00e9"', '"a"b"'
        self.assertEqual({post(key=key).status_code for key in wrong_keys}, {400})
        self.assertEqual(post(key='"key-1"').json, first.json)
        with patch.dict(os.environ, PGHOST=str(ROOT / 'no-server')):
            self.assertEqual(post().status_code, 503)

        run_listing('docs/events.md', 'Write an event').ship_order(UUID(first.json['order']))
        self.assertEqual(
            sql('SELECT state, event_type FROM orders JOIN idem.outbox ON partition_key = order_id::text ORDER BY seq'),
            [('shipped', 'order-placed'), ('shipped', 'order-shipped')],
        )
        self.assertEqual([post(key=key).status_code for key in ('k' * 255, '"s123,2027"', r'"a\"b\\"')], [201] * 3)

    def assert_first_is_a_dead_letter(self, effect, wrong, right):
        inbox = idem.Inbox('wallet', DATABASE, effect)
        for offset, customer in enumerate([wrong, right]):
            inbox.handle(idem.Message('t', 0, offset, f'event-{offset}', None, b'{"customer": %b}' % customer, []))
        self.assertEqual(sql('SELECT kafka_offset, cause, attempts FROM idem.open_letters'), [(0, 'ValueError', 1)])

    def test_guide_makes_a_dead_letter_of_a_wrong_type(self):
        sql("DROP TABLE IF EXISTS wallets; CREATE TABLE wallets AS SELECT text '7' AS customer, 0 AS points")
        self.addCleanup(sql, 'DROP TABLE wallets')
        effect = run_listing('docs/consumers.md', "Check a payload's types").add_point
        self.assert_first_is_a_dead_letter(effect, b'7', b'"7"')
        self.assertEqual(sql('TABLE wallets'), [('7', 1)])

    def test_tutorial_makes_a_dead_letter_of_a_wrong_type(self):
        sql('DROP TABLE IF EXISTS points; CREATE TABLE points AS SELECT 1::bigint AS customer, 0 AS balance')
        self.addCleanup(sql, 'DROP TABLE points')
        _, consumer = listings_of('docs/tutorial.md', 'Do the same in Python', 'python')
        names = {}
        exec(consumer.partition('\ninbox = ')[0], names)
        self.assert_first_is_a_dead_letter(names['add_point'], b'true', b'1')
        self.assertEqual(sql('TABLE points'), [(1, 1)])

    def test_fastapi_example_takes_any_json(self):
        def post(key, body):
            headers = {'Authorization': 'Bearer token-of-asha', 'Idempotency-Key': key}
            return client.post('/orders', content=body, headers=headers).status_code

        sql(ORDERS)
        sql('DROP TABLE IF EXISTS customer')
        sql("CREATE TABLE customer AS SELECT 42 AS customer_id, 'token-of-asha' AS token")
        with TestClient(runpy.run_path(str(ROOT / 'examples/fastapi/service.py'))['app']) as client:
            self.assertEqual(
                [post('a', '[1.10]'), post('a', '[1.1]'), post('b', ''), post('c', '[')], [201, 201, 400, 400]
            )
        self.assertEqual(sql('SELECT details::text, event_type FROM orders, idem.outbox'), [('[1.10]', 'order-placed')])

    def test_example_client_retries_only_an_uncertain_202(self):
        send = runpy.run_path(str(ROOT / 'examples/fastapi/client.py'))['send']
        answers = [
            httpx.Response(202, json={'code': 'operation_uncertain'}),
            httpx.Response(503),
            httpx.Response(202, json={'job': 7}),
        ]
        with patch('httpx.post', side_effect=answers), patch('time.sleep'):
            self.assertEqual(send('unused', 'key-1', '{}').json(), {'job': 7})

    def test_bank_answers_by_webhook(self):
        """The advice of docs/recipes.md, with a webhook that overtakes transaction two."""

        def receive(reference):
            def work(db, resource_id):
                if not db.execute("UPDATE transfer SET state = 'PAID' WHERE call_key = %s", [reference]).rowcount:
                    raise LookupError(reference)
                idem.emit(db, 'transfers', reference, 'paid', {})
                return idem.Response.json(200, {})

            return idem.once(DATABASE, 'webhook', 'bank', reference, None, work).status

        sql('CREATE TABLE transfer (call_key text, state text)')
        pay = idem.Call(
            DATABASE,
            'transfer',
            namespace='test',
            timeout=timedelta(minutes=10),
            prepare=lambda db, attempt: db.execute("INSERT INTO transfer VALUES (%s, 'PENDING')", [attempt.call_key]),
            send=lambda attempt, seconds: receive(attempt.call_key),
            respond=lambda attempt, result: idem.Response.json(202, {'url': '/transfers/1'}),
            settle=lambda db, *_: db.execute("UPDATE transfer SET state = 'ACCEPTED' WHERE state = 'PENDING'"),
            unknown=lambda *_: self.fail('the call had a result'),
        )
        self.assertEqual([pay.run(1, 'k', b'{}')[:2] for _ in range(2)], [(202, b'{"url": "/transfers/1"}')] * 2)
        self.assertEqual(receive(sql('SELECT call_key FROM transfer')[0][0]), 200)
        self.assertRaises(LookupError, receive, 'not-ours')
        self.assertEqual(sql('SELECT state, event_type FROM transfer, idem.outbox'), [('PAID', 'paid')])
        self.assertEqual(sql("SELECT count(*) FROM idem.idempotency WHERE state = 'COMPLETED'"), [(2,)])
