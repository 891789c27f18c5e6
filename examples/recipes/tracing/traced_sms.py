"""Schedules an SMS, and sends it in a span of the trace that scheduled it."""

import os
from datetime import timedelta
from typing import Protocol

import idem
from opentelemetry import trace
from opentelemetry.trace.propagation.tracecontext import TraceContextTextMapPropagator

tracer = trace.get_tracer('shop')
propagator = TraceContextTextMapPropagator()    # it leaves out the baggage, since operators can read a call's context


class Gateway(Protocol):
    """Your provider's client."""

    def send(self, phone: str, *, timeout: float) -> str | None:
        """Returns the provider's result.  None means no answer."""


class Notifier:
    def __init__(self, database: idem.Database, gateway: Gateway) -> None:
        self.gateway = gateway
        self.sms = idem.Call(database, 'sms', namespace=os.environ['IDEM_NAMESPACE'], timeout=timedelta(seconds=10),
                             send=self.send)

    def notify(self, db: idem.Connection, order_id: int, phone: str) -> None:
        headers: dict[str, str] = {}
        propagator.inject(headers)
        self.sms.schedule(db, 'order-sms', order_id, context={'phone': phone, 'trace': headers})

    def send(self, attempt: idem.Attempt, seconds: float) -> str | None:
        parent = propagator.extract(attempt.context.get('trace', {}))
        # An exception's message may quote the payload.
        with tracer.start_as_current_span('send sms', parent, record_exception=False, set_status_on_exception=False):
            return self.gateway.send(attempt.context['phone'], timeout=seconds)
