"""Requests to Stripe that keep to a deadline, and their errors."""

import time

import stripe

from .settings import API_KEY, TIMEOUT


def deadline_in(seconds: float = TIMEOUT.total_seconds()) -> float:
    return time.monotonic() + seconds


def api(deadline: float) -> stripe.StripeClient:
    """A client for one request.  It gets the time that is left, and never retries by itself."""
    seconds = deadline - time.monotonic()
    if seconds <= 0:
        raise stripe.APIConnectionError('no time is left for another request')
    return stripe.StripeClient(API_KEY, max_network_retries=0, http_client=stripe.RequestsClient(timeout=seconds))


def code_of(error: stripe.StripeError) -> str | None:
    return error.error.code if error.error else None


def describe(error: stripe.StripeError) -> str:
    """It leaves out the message, which can quote a customer's data.  Stripe's Dashboard has it under the request."""
    parameter = error.error.param if error.error else None
    return f'{type(error).__name__}, code {code_of(error)}, parameter {parameter}, request {error.request_id}'
