"""What a span and an event get, and that tracing changes no outcome.  traces.pl follows a trace through Kafka."""

from unittest.mock import patch

import idem
import psycopg
from idem._common.warnings import warn_once
from opentelemetry import context, propagate, trace
from opentelemetry.sdk.trace import TracerProvider
from opentelemetry.sdk.trace.export import SimpleSpanProcessor
from opentelemetry.sdk.trace.export.in_memory_span_exporter import InMemorySpanExporter
from support import DATABASE, MESSAGE, Case, misspelt, nothing, sql

TRACE = {'traceparent': f'00-{1:032x}-{2:016x}-01', 'tracestate': 'vendor=1'}


def emit():
    with psycopg.connect() as db:
        idem.emit(db, 't', 'k', 'e', {})


class Tracing(Case):
    def test_failed_span_has_no_message(self):
        spans, provider = InMemorySpanExporter(), TracerProvider()
        provider.add_span_processor(SimpleSpanProcessor(spans))
        with patch.object(trace, 'get_tracer', provider.get_tracer), self.assertLogs('idem'):
            idem.Inbox('c', DATABASE, misspelt, max_attempts=1).handle(MESSAGE)
        (span,) = spans.get_finished_spans()
        self.assertEqual((span.status.is_ok, span.attributes['error.type']), (False, 'LookupError'))
        self.assertNotIn('secret', span.to_json())

    def test_baggage_stays_behind(self):
        self.addCleanup(context.detach, context.attach(propagate.extract(TRACE | {'baggage': 'user=secret'})))
        emit()
        ((headers,),) = sql('SELECT headers FROM idem.outbox')
        self.assertEqual(dict(headers), TRACE)

    def test_failing_propagator_changes_nothing(self):
        warn_once.cache_clear()
        with patch.multiple(propagate, inject=misspelt, extract=misspelt), self.assertLogs('idem') as logs:
            emit()
            self.assertEqual(idem.Inbox('c', DATABASE, nothing).handle_batch([MESSAGE]), ['applied'])
        self.assertRegex('\n'.join(logs.output), r'\A.*tracing raised LookupError.*\Z')
        self.assertEqual(sql('SELECT headers FROM idem.outbox'), [(None,)])
