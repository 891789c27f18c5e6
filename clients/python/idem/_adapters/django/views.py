"""Puts an Endpoint around a view function, or around one handler of a view class."""

from collections.abc import Callable
from functools import partial, wraps
from typing import Any

from asgiref.sync import iscoroutinefunction
from django.db import transaction

from idem._adapters.django.content import is_of_rest_framework
from idem._adapters.django.endpoint import BEFORE_AUTHENTICATION, Endpoint
from idem._common.faults import Misuse

ON_A_CLASS = "for a class, put idempotent on the class itself, and name its handler, as in method='post' or 'create'"
SYNCHRONOUS = 'idempotent needs a synchronous view, since Django has no transactions in asynchronous code'


def wrap_function(view: Callable[..., Any], endpoint: Endpoint) -> Any:
    if hasattr(view, 'cls'):
        raise Misuse(BEFORE_AUTHENTICATION)
    if iscoroutinefunction(view):
        raise Misuse(SYNCHRONOUS)

    @wraps(view)
    def wrapped(request: Any, /, *args: object, **kwargs: object) -> Any:
        if not hasattr(request, 'META'):
            raise Misuse(ON_A_CLASS)
        if is_of_rest_framework(request):
            contain_rollback(request.parser_context['view'], endpoint)
        return endpoint.serve(request, partial(view, request, *args, **kwargs))

    return transaction.non_atomic_requests(endpoint.using)(wrapped)


def wrap_class(cls: Any, method: str, endpoint: Endpoint) -> Any:
    """It wraps the handler that a request is routed to, so another handler may still call that one as a method."""
    require_handler(cls, method)
    dispatch = cls.dispatch

    @wraps(dispatch)
    def wrapped_dispatch(self: Any, request: Any, /, *args: object, **kwargs: object) -> Any:
        verb = request.method.lower()
        routed_to = getattr(self, 'action_map', {}).get(verb, verb)     # only a viewset has that map
        if routed_to == method:
            setattr(self, verb, partial(serve_handler, endpoint, getattr(self, verb)))
            contain_rollback(self, endpoint)
        if (routed_to, endpoint.using) in self._idempotent_handlers:    # by this decorator, or by another
            return dispatch(self, request, *args, **kwargs)
        return call_as_configured(endpoint, dispatch, self, request, *args, **kwargs)

    cls._idempotent_handlers = {*getattr(cls, '_idempotent_handlers', ()), (method, endpoint.using)}
    cls.dispatch = transaction.non_atomic_requests(endpoint.using)(wrapped_dispatch)    # as_view copies that mark
    return cls


def require_handler(cls: Any, method: str) -> None:
    """With any other name, the decorator would silently protect nothing."""
    if not hasattr(cls, 'dispatch'):
        raise Misuse(f'{cls.__name__} is not a view')
    if hasattr(cls, 'get_extra_actions'):       # a viewset
        extra_actions = [name for action in cls.get_extra_actions() for name in action.mapping.values()]
        names = ['create', 'update', 'partial_update', 'destroy', *extra_actions]
    else:
        names = ['post', 'put', 'patch', 'delete']
    handlers = [name for name in names if hasattr(cls, name)]
    if method not in handlers:
        raise Misuse(f'method must be one of the handlers of {cls.__name__}, {handlers}, and not {method!r}')
    if iscoroutinefunction(getattr(cls, method)):
        raise Misuse(SYNCHRONOUS)


def serve_handler(endpoint: Endpoint, handler: Any, request: Any, /, *args: object, **kwargs: object) -> Any:
    return endpoint.serve(request, partial(handler, request, *args, **kwargs))


def contain_rollback(view: Any, endpoint: Endpoint) -> None:
    """With ATOMIC_REQUESTS, REST framework's exception handler asks for a rollback of whichever block is open.

    In a TestCase, that would be the test's own, so the exception handler gets a block for itself.
    """
    if hasattr(view, 'handle_exception'):
        view.handle_exception = partial(call_as_configured, endpoint, view.handle_exception)


def call_as_configured(endpoint: Endpoint, function: Callable[..., Any], /, *args: object, **kwargs: object) -> Any:
    with endpoint.as_configured():
        return function(*args, **kwargs)
