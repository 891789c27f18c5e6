"""idem.django.idempotent."""

from collections.abc import Callable
from typing import Any, cast

from django.db import DEFAULT_DB_ALIAS

from idem._adapters.django.endpoint import Endpoint
from idem._adapters.django.views import ON_A_CLASS, wrap_class, wrap_function
from idem._common.faults import Misuse
from idem._common.ids import Id


def idempotent[View: Callable[..., Any]](
    operation: str,
    *,
    method: str | None = None,
    principal: Callable[[Any], Id | None] | None = None,
    required: bool = True,
    using: str = DEFAULT_DB_ALIAS,
) -> Callable[[View], View]:
    """Acts as `ATOMIC_REQUESTS` for one view, and replays its response to a retry with the same `Idempotency-Key`.

    **The whole view becomes one transaction, so whatever `ATOMIC_REQUESTS` would break, this breaks too.**  Don't wrap
    a view that calls a provider, hands work to another thread or to a task queue before the commit, or must keep a
    write when it raises an exception.  For a payment, use `idem.Call` instead of this decorator.  Start a task from
    `transaction.on_commit`, or use `idem.emit` if it must not be lost, since a replay does not repeat a failed hook.

    A response below 500 that the view returns, also a redirect or a refusal, commits together with the view's rows, and
    is replayed to each retry.  Only the first response has the cookies.  An exception, a 429 or a 5xx rolls everything
    back, and leaves the key unused.  So does a 4xx after a caught database error or `set_rollback`, which is still
    sent.  A missing key gets a 400, a key that is in use or was used for another request a 409, and an outage of the
    database a 503.  Requests with a safe method, such as GET, pass through.

    A request is identified by its method, its path with the query, and its body.  JSON counts by its content, and a
    form by its fields and files.  Any other body counts by its bytes, as does a form in a PUT or PATCH without REST
    framework.  Headers don't count, so don't rely on the file name for a `FileUploadParser`.  A plain HTML form can't
    send the key, so submit it with a script.

    Except for a form's files, a body that Django reads must fit into `DATA_UPLOAD_MAX_MEMORY_SIZE`.  REST framework's
    parsers may read it instead, as for a form, a session's CSRF check or a permission.  Those for JSON and URL-encoded
    forms keep that limit only from version 3.17.2 on, and a custom one may not, so then limit the body in your proxy.

    **Decorate the class that the URL names, and not its base.**  Another base can bypass a wrapped one, and then each
    retry runs again, without a warning.

    Put the decorator below `@api_view`, `@login_required` and other checks of the user that must apply to a retry.  In
    REST framework, such a check belongs in `has_permission`.  On other classes, it needs a mixin or `method_decorator`
    with `name='dispatch'`.  With `name='post'`, it runs inside the wrapper, wherever it stands.  Move no check there
    that the request itself makes false, such as that of an object which it deletes, or the retry of a success fails.

    With `ATOMIC_REQUESTS`, other requests to the view keep their transaction.  `@api_view` hides the decorator from
    that setting, so add `@transaction.non_atomic_requests` above `@api_view`.  The view works inside Django's
    `TestCase`.

    These are its limits:

    - Checks inside the view, such as REST framework's object permissions, don't run before a replay.
    - `atomic(durable=True)` on the same alias fails inside the view.
    - Code before the handler, such as `dispatch` or a permission, is outside the transaction, even with
      `ATOMIC_REQUESTS`.  Its writes commit by themselves, and its locks and `SET LOCAL` don't last.
    - A view that catches a database error or calls `set_rollback`, and then answers below 400, fails.  Put
      `with transaction.atomic()` around the writes and any `set_rollback`.  Catch the error and build the response
      outside that block.  Foreign keys are checked at the commit, where the view can't catch their errors.
    - If the view itself calls REST framework's `handle_exception`, that rolls back only with `ATOMIC_REQUESTS`.  If the
      view then returns a response of its own below 400, idem stores it and logs a warning.  The rows are committed,
      unless the call was inside an `atomic` of the view: **that block's rows are lost.**  In a batch, give each item
      an `atomic`, catch its error outside that, and report it yourself, without calling `handle_exception`.
    - A subclass takes the marks on `dispatch`, such as `csrf_exempt`, from the decorated class, and not from a later
      base.
    - A read through another alias, as from a replica, does not see the view's own rows.  For a write through one, see
      `idem.django.Database`.
    - A changed session is saved right after the commit, so outer code can't discard the change by resetting `modified`.
      A crash between the two loses it, unless the view calls `save()` on a session in the same database.  A new session
      key, or a session in a signed cookie, is lost if the first response is.
    - A form is parsed before the view, which therefore can't set `upload_handlers` or rely on `request.body`.  In REST
      framework, a form gets a 415 if the view has no parser for it.
    - The response is rendered inside the transaction.  A later change to its data or context, as in `dispatch` or
      `process_template_response`, is lost, so don't remove hidden fields there.
    - A replay is a plain `HttpResponse` without `data`, so add an envelope in a renderer, and not in a middleware.
    - JSON gets idem's 400 if it is malformed or not in UTF-8, or has `NaN`, a duplicate name, a NUL or half of a
      surrogate pair.  To accept such bodies, use `idem.once` with `mode='raw'`.
    - The principal and the response are stored in clear, for 3 days by default.  The body's hash has no salt, and the
      body can reach PostgreSQL's statement log, so don't wrap a view that receives a password or a card number, or
      that returns a token.

    Args:
        operation: The name of this kind of request, such as `'order'`.  Don't rename it while its keys are remembered.
        method: For a class, the handler to wrap: `'post'`, `'put'`, `'patch'` or `'delete'`, or for a viewset an action
            such as `'create'`.  For several, such as `'update'` and `'partial_update'`, repeat the decorator.  For a
            function, leave it out.
        principal: A function that gets the request, and returns the id of whoever owns the key.  Each principal has
            keys of its own.  The default is `request.user.pk`.  With tenants, include the tenant.  For a guest, use a
            random id in a signed cookie that you set with the form.
        required: With False, a request without a key runs as it did without the decorator, so that old clients go on
            working.  Its transaction from `ATOMIC_REQUESTS` begins only at this decorator, so a write by an outer one
            survives the view's exception.  The default is True, with which such a request gets a 400.
        using: The alias in the setting `DATABASES`, `'default'` by default.

    Returns:
        The decorator, for a synchronous view function or a view class, of Django or of REST framework.

    Raises:
        idem.Misuse: The view is asynchronous, `method` is not one of its handlers, or the decorator stands above
            `@api_view` or django-ninja's `@api.post`, or in its `decorate_view`.  A request raises it if it has a key
            but no principal, if it has a `tenant` but the default principal, or if the principal contains the session
            key.  It also does if a transaction is already open, if the view writes through another alias, or if the
            response is a stream.

    Example:
        ```python
        import idem.django
        from django.contrib.auth.decorators import login_required
        from django.http import JsonResponse
        from rest_framework import viewsets

        @login_required
        @idem.django.idempotent('order')
        def place_order(request):
            order = Order.objects.create(customer=request.user, item=request.POST['item'])
            return JsonResponse({'order': order.pk}, status=201)

        @idem.django.idempotent('order', method='create')
        class OrderViewSet(viewsets.ModelViewSet):
            queryset = Order.objects.all()
            serializer_class = OrderSerializer
        ```
    """
    if not isinstance(operation, str):
        raise Misuse("idempotent needs the name of the operation, as in @idempotent('order')")
    endpoint = Endpoint(operation, principal, required, using)

    def decorate(view: View) -> View:
        if isinstance(view, type) != (method is not None):
            raise Misuse(ON_A_CLASS)
        return cast(View, wrap_function(view, endpoint) if method is None else wrap_class(view, method, endpoint))

    return decorate
