"""Puts an Endpoint around a view function, or around one handler of a view class."""

import inspect
from collections.abc import Callable
from functools import partial, wraps
from typing import Any

from asgiref.sync import iscoroutinefunction
from django.db import connections, transaction

from idem._adapters.django.content import is_of_rest_framework
from idem._adapters.django.endpoint import Endpoint
from idem._adapters.django.rollback import contain_rollback
from idem._common.faults import Misuse, library_of

BEFORE_AUTHENTICATION = (
    "idempotent would replay a response before REST framework's authentication: "
    'put it below @api_view, or on the class with method='
)
ABOVE_NINJA = 'django-ninja has registered the view without idempotent, which protects nothing: put it below @api.post'
AROUND_NINJA = (
    "idempotent would replay a response before django-ninja's authentication: "
    'put it directly below @api.post, without decorate_view'
)
ON_A_CLASS = "for a class, put idempotent on the class itself, and name its handler, as in method='post' or 'create'"
SYNCHRONOUS = 'idempotent needs a synchronous view, since Django has no transactions in asynchronous code'


def wrap_function(view: Callable[..., Any], endpoint: Endpoint) -> Any:
    if hasattr(view, 'cls'):
        raise Misuse(BEFORE_AUTHENTICATION)
    if hasattr(view, '_ninja_operation'):
        raise Misuse(ABOVE_NINJA)
    if library_of(getattr(inspect.unwrap(view), '__self__', None)) == 'ninja':  # the method that authenticates
        raise Misuse(AROUND_NINJA)
    if iscoroutinefunction(view):
        raise Misuse(SYNCHRONOUS)
    run_as_before = as_before(view, endpoint.using)

    @wraps(view)
    def wrapped(request: Any, /, *args: object, **kwargs: object) -> Any:
        if not hasattr(request, 'META'):
            raise Misuse(ON_A_CLASS)
        if is_of_rest_framework(request):
            contain_rollback(request.parser_context['view'], endpoint.using)
        elif request.resolver_match and hasattr(request.resolver_match.func, 'cls'):  # it stands on dispatch
            raise Misuse(BEFORE_AUTHENTICATION)
        if endpoint.applies_to(request):
            return endpoint.serve(view, request, *args, **kwargs)
        return run_as_before(request, *args, **kwargs)

    return without_atomic_requests(wrapped, endpoint.using)


def wrap_class(cls: Any, method: str, endpoint: Endpoint) -> Any:
    """It wraps the handler that a request is routed to, so another handler may still call that one as a method.

    A class and its bases may have several decorators.  Each one wraps dispatch, and the last for a handler counts.
    """
    require_handler(cls, method)
    cls._idempotent_endpoints = {**vars(cls).get('_idempotent_endpoints', {}), method: endpoint}
    cls.dispatch = wrap_dispatch(cls, endpoint.using)
    return cls


def wrap_dispatch(cls: Any, using: str) -> Any:
    original = cls.dispatch
    is_inherited = 'dispatch' not in vars(cls)

    @wraps(original)
    def wrapped(view: Any, request: Any, /, *args: object, **kwargs: object) -> Any:
        dispatch = original
        if is_inherited and isinstance(view, cls):  # a subclass may have a later base, with an access check
            dispatch = super(cls, type(view)).dispatch
        verb = request.method.lower()
        endpoint = endpoint_of(view, verb)
        if endpoint is None or endpoint.using != using or not endpoint.applies_to(request):
            return as_before(dispatch, using)(view, request, *args, **kwargs)
        setattr(view, verb, partial(serve_handler, view, endpoint, getattr(view, verb)))
        contain_rollback(view, using)
        return dispatch(view, request, *args, **kwargs)

    return without_atomic_requests(wrapped, using)


def endpoint_of(view: Any, verb: str) -> Endpoint | None:
    method = getattr(view, 'action_map', {}).get(verb, verb)
    for cls in type(view).__mro__:
        endpoints: dict[str, Endpoint] = vars(cls).get('_idempotent_endpoints', {})
        if method in endpoints:
            return endpoints[method]
    return None


def serve_handler(view: Any, endpoint: Endpoint, handler: Any, /, *args: object, **kwargs: object) -> Any:
    """Each wrapped dispatch adds this, since it can't know whether another will run.  The outermost one serves."""
    if getattr(view, '_idempotent_is_serving', False):
        return handler(*args, **kwargs)
    view._idempotent_is_serving = True
    try:
        return endpoint.serve(handler, *args, **kwargs)
    finally:
        view._idempotent_is_serving = False


def require_handler(cls: Any, method: str) -> None:
    """With any other name, the decorator would silently protect nothing."""
    if not hasattr(cls, 'dispatch'):
        raise Misuse(f'{cls.__name__} is not a view')
    if hasattr(cls, 'get_extra_actions'):  # a viewset
        extra_actions = [name for action in cls.get_extra_actions() for name in action.mapping.values()]
        names = ['create', 'update', 'partial_update', 'destroy', *extra_actions]
    else:
        names = ['post', 'put', 'patch', 'delete']
    handlers = [name for name in names if hasattr(cls, name)]
    if method not in handlers:
        raise Misuse(f'method must be one of the handlers of {cls.__name__}, {handlers}, and not {method!r}')
    if iscoroutinefunction(getattr(cls, method)):
        raise Misuse(SYNCHRONOUS)


def without_atomic_requests(wrapper: Any, using: str) -> Any:
    """After wraps, it shares the set of such aliases with the original, whose other users need their transaction."""
    for alias in {using, *vars(wrapper).pop('_non_atomic_requests', ())}:
        wrapper = transaction.non_atomic_requests(alias)(wrapper)
    return wrapper


def as_before(view: Callable[..., Any], using: str) -> Callable[..., Any]:
    """The view with the transaction that Django would begin, had the wrapper not turned ATOMIC_REQUESTS off for it."""
    has_opted_out = using in getattr(view, '_non_atomic_requests', ())
    return view if has_opted_out else partial(call_as_configured, using, view)


def call_as_configured(using: str, function: Callable[..., Any], /, *args: object, **kwargs: object) -> Any:
    if connections[using].settings_dict['ATOMIC_REQUESTS']:
        function = transaction.atomic(using)(function)
    return function(*args, **kwargs)
