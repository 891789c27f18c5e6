"""Emits events in a trace, and consumes them, for traces.pl.  Usage: traced.py BROKERS TOPIC TRACEPARENT"""

import sys

import idem
import psycopg
from opentelemetry import trace
from opentelemetry.sdk.trace import TracerProvider

brokers, topic, given = sys.argv[1:]
trace.set_tracer_provider(TracerProvider())
tracer = trace.get_tracer('shop')


def effect(db, message):
    span = trace.get_current_span()
    db.execute('INSERT INTO seen VALUES (%s, %s, %s)',
               [message.header('ce_type').decode(), f'{span.context.trace_id:032x}',
                span.parent and f'{span.parent.span_id:016x}'])


with psycopg.connect() as db:
    idem.emit(db, topic, None, 'outside', None)
    with tracer.start_as_current_span('request') as request:
        key = f'{request.context.trace_id:032x}-{request.context.span_id:016x}'
        idem.emit(db, topic, key, 'plain', None, headers={'tenant': 'a'})
        idem.emit(db, topic, key, 'requeued', None)
        idem.emit(db, topic, key, 'given', None, headers={'traceparent': given})
    for _ in range(2):
        with tracer.start_as_current_span('retry'):
            idem.emit(db, topic, None, 'once', None, once_key='once')

idem.Inbox(topic, psycopg.connect, effect, max_attempts=1).consume({'bootstrap.servers': brokers}, [topic])
