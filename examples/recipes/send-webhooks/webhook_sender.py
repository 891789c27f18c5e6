"""Posts events to your tenants' endpoints, and retries each for 20 hours. Read README.md before you use it."""

import asyncio
import os
import time
from collections.abc import Callable, Coroutine, Mapping
from datetime import timedelta
from functools import cache
from typing import Any

import httpx
import idem
import psycopg
from circuitbreaker import CircuitBreakerError, circuit

GIVE_UP_AFTER = timedelta(hours=20)  # well within the dedup_window
SLOW = timedelta(seconds=1)
TLS = httpx.create_ssl_context()

Post = Callable[..., Coroutine[Any, Any, httpx.Response]]


def raise_unless_final(response: httpx.Response) -> None:
    if response.status_code != 410:  # Gone: the endpoint wants no more
        response.raise_for_status()


async def post(url: str, seconds: float, **request: Any) -> httpx.Response:
    async with asyncio.timeout(seconds), httpx.AsyncClient(timeout=None, verify=TLS) as client:
        response = await client.send(client.build_request('POST', url, **request), stream=True)
        await response.aclose()  # without reading the body
    if response.elapsed > SLOW:
        raise_unless_final(response)  # here, the circuit breaker counts it
    return response


@cache
def post_with_breaker(url: str) -> Post:
    """Each endpoint has one circuit breaker."""
    breaker: Callable[[Post], Post] = circuit(failure_threshold=5, recovery_timeout=300, name=url)
    return breaker(post)


def send(attempt: idem.Attempt, seconds: float) -> int | str:
    if time.time() > attempt.context['give_up_at']:
        return 'gave up'
    url, event = attempt.context['url'], attempt.context['event']
    try:
        response = asyncio.run(
            post_with_breaker(url)(url, seconds, json=event, headers={'Webhook-Id': attempt.call_key})
        )
    except CircuitBreakerError as error:
        raise idem.NotSent from error
    raise_unless_final(response)
    return response.status_code


def respond(attempt: idem.Attempt, result: int | str) -> idem.Response:
    if result == 'gave up':
        return idem.Response.json(424, {'result': result})
    return idem.Response.json(422 if result == 410 else 200, {'result': result})


def notify(
    db: idem.Connection, tenant: str, endpoint: Mapping[str, Any], event: Mapping[str, Any], suffix: str = ''
) -> None:
    """Schedules a webhook in the transaction of db. The endpoint needs an id and a url, and the event an id."""
    give_up_at = time.time() + GIVE_UP_AFTER.total_seconds()
    webhook.schedule(
        db,
        tenant,
        f'webhook:{event["id"]}:{endpoint["id"]}{suffix}',
        context={'url': endpoint['url'], 'event': event, 'give_up_at': give_up_at},
    )


database = idem.Database(psycopg.connect)
webhook = idem.Call(
    database,
    'webhook',
    namespace=os.environ['IDEM_NAMESPACE'],
    timeout=timedelta(seconds=10),
    dedup_window=timedelta(days=1),
    independent_failures=True,
    send=send,
    respond=respond,
)
