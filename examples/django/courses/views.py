"""POST /payments."""

import json
import logging
import re

from django.core.exceptions import RequestDataTooBig
from django.db import transaction
from django.http import HttpRequest, HttpResponse, JsonResponse
from django.urls import path
from django.views.decorators.http import require_POST
from idem import BadRequest, Unavailable

from .payments import PAYMENT

PRINCIPALS = {'Bearer token-of-asha': 'asha', 'Bearer token-of-bela': 'bela'}   # in place of your authentication
NAME = '[A-Za-z0-9_.:-]{1,100}'
PATTERNS = {'offering_id': NAME, 'payment_method_token': NAME, 'currency': '[A-Z]{3}'}


@transaction.non_atomic_requests
@require_POST
def pay(request: HttpRequest) -> HttpResponse:
    principal = PRINCIPALS.get(request.headers.get('Authorization', ''))
    if principal is None:
        return problem(401, 'credentials_missing', {'WWW-Authenticate': 'Bearer'})
    try:
        order = parse(request.body)     # only these fields are hashed, so a timestamp in a retry changes nothing
        answer = PAYMENT.run(principal, request.headers.get('Idempotency-Key'), json.dumps(order).encode(), order)
    except RequestDataTooBig:
        return problem(413, 'request_too_large')
    except BadRequest as error:
        answer = error.response
    except Unavailable as error:
        logging.error('the database is unavailable: %s', error)
        return problem(503, 'try_again', {'Retry-After': '1'})
    return HttpResponse(answer.body, status=answer.status, headers={name: value for name, value in answer.headers})


def without_duplicates(members: list[tuple[str, object]]) -> dict[str, object]:
    if len(unique := dict(members)) < len(members):
        raise ValueError('a name occurs twice')
    return unique


def parse(body: bytes) -> dict[str, object]:
    try:
        fields = json.loads(body, object_pairs_hook=without_duplicates)
        valid = (type(fields['amount_cents']) is int and 0 < fields['amount_cents'] < 2 ** 63
                 and all(re.fullmatch(pattern, fields[name]) for name, pattern in PATTERNS.items()))
    except (ValueError, RecursionError, KeyError, TypeError):
        valid = False
    if not valid:
        raise BadRequest('request_malformed')
    return {name: fields[name] for name in ('amount_cents', *PATTERNS)}


def problem(status: int, code: str, headers: dict[str, str] | None = None) -> HttpResponse:
    return JsonResponse({'status': status, 'code': code}, status=status, headers=headers,
                        content_type='application/problem+json')


urlpatterns = [path('payments', pay)]
