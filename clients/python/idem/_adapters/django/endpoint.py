"""Runs a view as the work of once, and turns the outcome into one of Django's responses."""

import logging
from collections.abc import Callable
from dataclasses import dataclass
from functools import partial
from typing import Any

from django.db import connections, transaction
from django.http import HttpResponse

from idem._adapters.django.content import content_of, is_of_rest_framework
from idem._adapters.django.database import Database, is_in_test_case
from idem._adapters.django.rollback import Rollback, is_refusal
from idem._adapters.django.session import has_session_key, save_session
from idem._common.faults import Misuse, Unavailable, name_of
from idem._common.ids import Id
from idem._common.runtime import run_blocking
from idem._common.warnings import warn_once
from idem._requests.record import Request, Target, run_once
from idem._requests.response import TRY_AGAIN, BadRequest, Response

log = logging.getLogger('idem')

SAFE_METHODS = ('GET', 'HEAD', 'OPTIONS', 'TRACE')


class RolledBack(Exception):
    """Rolls back the view's writes.  Its response is sent, but not stored."""


@dataclass(frozen=True)
class Endpoint:
    operation: str
    principal: Callable[[Any], Id | None] | None
    required: bool
    using: str

    def applies_to(self, request: Any) -> bool:
        return request.method not in SAFE_METHODS and (self.required or 'Idempotency-Key' in request.headers)

    def serve(self, view: Callable[..., Any], request: Any, /, *args: object, **kwargs: object) -> Any:
        try:
            return self._serve_once(request, partial(view, request, *args, **kwargs))
        except BadRequest as error:
            return http_response_of(request, error.response)
        except Unavailable as error:
            log.warning('%s: the database is unavailable (%s); answering 503', self.operation, name_of(error))
            return http_response_of(request, TRY_AGAIN)

    def _serve_once(self, request: Any, view: Callable[[], Any]) -> Any:
        own_response = None
        is_in_test = is_in_test_case(connections[self.using])

        def work(db: Any, _: object) -> Response:
            nonlocal own_response
            if not is_in_test:  # a TestCase never commits, and may count the view's hooks
                transaction.on_commit(partial(save_session, self.operation, request), self.using)
            rollback = Rollback(self.using)
            if is_of_rest_framework(request):
                rollback.defer_for(request.parser_context['view'])
            own_response = view()
            if not isinstance(own_response, HttpResponse):
                raise Misuse(f'idempotent can store only an HttpResponse, not a {type(own_response).__name__}')
            if rollback.is_due(own_response):
                raise RolledBack
            own_response = rendered(request, own_response)
            if rollback.is_due(own_response):  # finalize_response may have changed the outcome
                raise RolledBack
            if rollback.is_deferred:
                warn_once(
                    f'"{self.operation}" calls handle_exception and then answers below 400, so idem commits its '
                    'writes: to roll them back, raise the error, or return the response of handle_exception'
                )
            if rollback.has_undone_inner_block and not is_refusal(own_response):
                warn_once(
                    f'"{self.operation}" calls handle_exception inside an atomic block and then answers below 400, so '
                    "idem stores a success without that block's writes. That is harmless if the block holds only the "
                    'failed item. Otherwise give each item an atomic block, catch its error outside that block, and '
                    'report it yourself, without calling handle_exception'
                )
            return Response(own_response.status_code, own_response.content, list(own_response.items()))

        key = request.headers.get('Idempotency-Key')
        if key is None:
            raise BadRequest('idempotency_key_missing')
        principal = self._principal_of(request)
        body, mode = content_of(request)
        claim = Request(
            self.operation,
            principal,
            key,
            body,
            mode,
            hash=None,
            retention=None,
            target=Target(request.method, request.get_full_path()),
        )
        try:
            response = run_blocking(run_once(Database(self.using), claim, work))
        except RolledBack:
            return own_response
        return http_response_of(request, response) if own_response is None else own_response

    def _principal_of(self, request: Any) -> Id:
        user = getattr(request, 'user', None)
        principal = self.principal(request) if self.principal else getattr(user, 'pk', None)
        if principal is None or principal == '':
            raise Misuse(
                f'a request to "{self.operation}" has a key but no principal to own it: '
                'require a login before idempotent, or give it a function as principal='
            )
        if self.principal is None and getattr(request, 'tenant', None) is not None:
            raise Misuse(
                f'a request to "{self.operation}" has a tenant, and users of two tenants can have the same id: '
                "give idempotent principal=lambda request: f'{request.tenant.pk}:{request.user.pk}'"
            )
        if has_session_key(request, principal):
            raise Misuse(
                f'the principal of "{self.operation}" contains the session key, which is a secret and changes at '
                'login(): identify a guest by a random id in a signed cookie, as under "Guests" in '
                'docs/existing-django-service.md'
            )
        return principal


def rendered(request: Any, response: Any) -> Any:
    """Both frameworks would render it only after the transaction."""
    if is_of_rest_framework(request):
        view = request.parser_context['view']
        response = view.finalize_response(request, response, *view.args, **view.kwargs)
        view.response = response  # as dispatch would, since a renderer may read it
        keep_as_final(view, response)
    return response.render() if hasattr(response, 'render') else response


def http_response_of(request: Any, response: Response) -> HttpResponse:
    result = HttpResponse(response.body, status=response.status)
    del result['Content-Type']  # Django's default
    for name, value in response.headers:
        result[name] = value
    if is_of_rest_framework(request):
        keep_as_final(request.parser_context['view'], result)
    return result


def keep_as_final(view: Any, final: HttpResponse) -> None:
    """A view of REST framework may override finalize_response, which then expects unrendered data, and only once."""
    finalize = view.finalize_response

    def finalize_another(request: Any, response: Any, *args: object, **kwargs: object) -> Any:
        return response if response is final else finalize(request, response, *args, **kwargs)

    view.finalize_response = finalize_another
