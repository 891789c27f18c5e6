"""The recipes of examples/recipes/tracing and the listings of docs/tracing.md, with OpenTelemetry's SDK in memory."""

import runpy
import subprocess
import sys
import threading
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from dataclasses import replace
from datetime import timedelta
from types import SimpleNamespace

import idem
import idem.sqlalchemy
import pytest
from consumers import consume
from listings import ROOT, listing_of
from opentelemetry import baggage, context, trace
from opentelemetry.sdk.trace import TracerProvider
from opentelemetry.sdk.trace.export import SimpleSpanProcessor
from opentelemetry.sdk.trace.export.in_memory_span_exporter import InMemorySpanExporter
from opentelemetry.trace import SpanKind
from sqlalchemy import NullPool, create_engine, event, text
from sqlalchemy.orm import sessionmaker
from support import DATABASE, MESSAGE, empty_tables, misspelt, payment, sql, wait_until  # noqa: F401

PAGE = 'docs/tracing.md'
# The instrumentations of psycopg and SQLAlchemy start a span without attributes.  That of asyncpg starts it with those
# of the old or the new semantic conventions.
DATABASE_ATTRIBUTES = [None, {'db.system': 'postgresql'}, {'db.system.name': 'postgresql'}]


def run_recipe(name):
    return SimpleNamespace(**runpy.run_path(str(ROOT / 'examples/recipes/tracing' / name)))


@pytest.fixture
def spans(monkeypatch):
    """A function that returns the spans which the recipe's sampler has kept."""
    exporter, provider = InMemorySpanExporter(), TracerProvider(run_recipe('no_database_roots.py').sampler)
    provider.add_span_processor(SimpleSpanProcessor(exporter))
    monkeypatch.setattr(trace, 'get_tracer', provider.get_tracer)
    return exporter.get_finished_spans


def client_span(name, attributes):
    trace.get_tracer('client').start_span(name, kind=SpanKind.CLIENT, attributes=attributes).end()


def post(*_, **__):
    client_span('POST', {'http.request.method': 'POST'})
    return 'receipt'


def instrumented_database(attributes, statements):
    def before_statement(statement, **_):
        client_span(statement, attributes)
        statements.append(statement)

    engine = create_engine('postgresql+psycopg://', poolclass=NullPool)
    event.listen(engine, 'before_cursor_execute', before_statement, named=True)
    return idem.sqlalchemy.Database(sessionmaker(engine))


def work_until_finished(call):
    stop = threading.Event()
    with ThreadPoolExecutor() as threads:
        worker = threads.submit(call.work, stop=stop)
        try:
            wait_until(lambda: worker.done() or not sql("SELECT 1 FROM idem.idempotency WHERE state = 'IN_PROGRESS'"))
        finally:
            stop.set()
        worker.result()


def new_notifier(send=post):
    """Its timeout is raised, so that a slow machine can't use it up."""
    notifier = run_recipe('traced_sms.py').Notifier(DATABASE, SimpleNamespace(send=send))
    notifier.sms = replace(notifier.sms, timeout=timedelta(minutes=10))
    return notifier


@contextmanager
def request_with_baggage():
    token = context.attach(baggage.set_baggage('user', 'secret'))
    try:
        with trace.get_tracer('server').start_as_current_span('request', kind=SpanKind.SERVER) as span:
            yield span
    finally:
        context.detach(token)


@pytest.mark.parametrize('attributes', DATABASE_ATTRIBUTES)
def test_sampler_drops_a_workers_statements_and_keeps_its_call(spans, attributes):
    statements = []
    with DATABASE.transaction() as db:
        payment().schedule(db, 1, 'k')
    work_until_finished(payment(database=instrumented_database(attributes, statements), send=post))
    assert 'idem_claim_calls' in str(statements)
    assert [(span.name, dict(span.attributes)) for span in spans()] == [('POST', {'http.request.method': 'POST'})]


def test_sampler_drops_a_consumers_checks_and_keeps_its_effect(spans):
    statements = []
    inbox = idem.Inbox('c', instrumented_database(None, statements), lambda db, _: db.execute(text('SELECT 42')))
    consume(inbox, [MESSAGE], lambda: 'SELECT 42' in statements and 'inbox_take' in str(statements))
    assert [span.name for span in spans()] == ['SELECT 42', 'process t']


def test_scheduled_call_joins_the_trace_that_scheduled_it_first(spans):
    notifier = new_notifier()
    for _ in range(2):
        with request_with_baggage(), DATABASE.transaction() as db:
            notifier.notify(db, 7, '+15550100')
    assert 'secret' not in str(sql('SELECT context FROM idem.idempotency'))
    work_until_finished(notifier.sms)
    request, _, call, send = spans()
    assert (call.parent.span_id, send.parent.span_id) == (send.context.span_id, request.context.span_id)
    assert call.context.trace_id == request.context.trace_id


def test_scheduled_call_without_a_trace_starts_one(spans):
    notifier = new_notifier()
    with DATABASE.transaction() as db:
        notifier.notify(db, 7, '+15550100')
        notifier.sms.schedule(db, 'order-sms', 8, context={'phone': '+15550100'})
    work_until_finished(notifier.sms)
    assert Counter((span.name, span.parent is None) for span in spans()) == {('send sms', True): 2, ('POST', False): 2}


def test_span_of_a_failed_call_has_no_message(spans):
    notifier = new_notifier(lambda *_, **__: misspelt())
    with DATABASE.transaction() as db:
        notifier.notify(db, 7, '+15550100')
    work_until_finished(notifier.sms)
    (send,) = spans()
    assert 'secret' not in send.to_json()


def test_import_for_datadog_turns_tracing_on():
    report = 'from idem._common.tracing import is_used; print(is_used())'
    program = report + listing_of(PAGE, 'With Datadog in Python or TypeScript', 'python') + report
    assert subprocess.check_output([sys.executable, '-c', program], text=True).split() == ['False', 'True']
