"""Continues a trace across the outbox, if the application has imported OpenTelemetry."""

import sys
from collections.abc import Callable, Iterator, Mapping
from contextlib import ExitStack, contextmanager

from idem._common.faults import name_of
from idem._common.warnings import warn_once

TRACE_HEADERS = ('traceparent', 'tracestate')


def is_used() -> bool:
    return 'opentelemetry.trace' in sys.modules


@contextmanager
def best_effort() -> Iterator[None]:
    """A fault of tracing must change no outcome."""
    try:
        yield
    except Exception as error:
        warn_once(f'tracing raised {type(error).__name__}, so traces may be incomplete')


def with_trace(headers: Mapping[str, str | None]) -> Mapping[str, str | None]:
    """Adds the current trace, unless the caller has named one."""
    if not is_used() or any(str(name).lower() in TRACE_HEADERS for name in headers):
        return headers
    current: dict[str, str] = {}
    with best_effort():
        from opentelemetry import propagate

        propagate.inject(current)
    return {**headers, **{name: current[name] for name in TRACE_HEADERS if name in current}}


@contextmanager
def effect_span(consumer: str, topic: str, header: Callable[[str], bytes | None]) -> Iterator[None]:
    """A span in the message's trace.  It gets no exception, whose text may quote the payload."""
    if not is_used():
        yield
        return
    scope, span = ExitStack(), None
    with best_effort():
        from opentelemetry import context, propagate, trace

        headers = {name: value.decode('latin-1') for name in TRACE_HEADERS if (value := header(name))}
        span = scope.enter_context(
            trace.get_tracer('idem').start_as_current_span(
                f'process {topic}',
                propagate.extract(headers, context.get_current()),
                trace.SpanKind.CONSUMER,
                {'messaging.system': 'kafka', 'messaging.destination.name': topic, 'idem.consumer': consumer},
            )
        )
    try:
        yield
    except Exception as error:
        if span is not None:
            span.set_attribute('error.type', name_of(error))
            span.set_status(trace.StatusCode.ERROR)
        raise
    finally:
        with best_effort():
            scope.close()
