"""What counts as the content of a request to a view, so that a key that is reused for another request is refused."""

import hashlib
import json
from datetime import date, time, timedelta
from decimal import Decimal
from typing import Any
from uuid import UUID

from django.http.request import RawPostDataException

from idem._common.faults import Misuse
from idem._requests.record import Mode

FORMS = ('application/x-www-form-urlencoded', 'multipart/form-data')
CSRF_FIELD = 'csrfmiddlewaretoken'  # it differs each time that it is rendered
ALREADY_READ = "idem can't hash a body whose stream was read before the view: have that code use request.body"


def is_of_rest_framework(request: Any) -> bool:
    return hasattr(request, 'parser_context')


def content_of(request: Any) -> tuple[bytes, Mode]:
    """The bytes to hash, and how.  The view can still read the request afterwards."""
    media_type = request.META.get('CONTENT_TYPE', '').partition(';')[0].strip().lower()
    if media_type in FORMS and (request.method == 'POST' or is_of_rest_framework(request)):  # Django parses no other
        return form_of(request), 'raw'
    try:
        return request.body, 'exact' if media_type.endswith(('/json', '+json')) else 'raw'
    except RawPostDataException:
        return parsed_body_of(request), 'exact'


def form_of(request: Any) -> bytes:
    """A client chooses a new boundary for each retry, so the bytes of a form would not do."""
    if not request.POST and not request.FILES and int(request.META.get('CONTENT_LENGTH') or 0) > empty_size(request):
        raise Misuse(ALREADY_READ)
    fields, files = with_all_values(request.POST), with_all_values(request.FILES)
    if isinstance(fields, dict):
        fields = {name: value for name, value in fields.items() if name != CSRF_FIELD}
    return json.dumps([fields, files], sort_keys=True, default=as_json).encode()


def with_all_values(parsed: Any) -> object:
    """A QueryDict would show only the last value of each name.  A parser of REST framework may return anything."""
    return dict(parsed.lists()) if hasattr(parsed, 'lists') else parsed


def as_json(value: Any) -> object:
    """The text of any other class might differ for a retry, or be the same for another request."""
    if hasattr(value, 'chunks'):
        return [value.name, digest_of(value)]
    if isinstance(value, bytes):
        return value.hex()
    if isinstance(value, Decimal | UUID | date | time | timedelta):
        return str(value)
    raise TypeError(f"idem can't hash the {type(value).__name__} that a parser has returned: use idem.once")


def empty_size(request: Any) -> int:
    """A multipart form without a field still has its closing boundary."""
    boundary = request.content_params.get('boundary')
    return len(f'\r\n--{boundary}--\r\n') if boundary else 0


def digest_of(upload: Any) -> str:
    digest = hashlib.sha256()
    for chunk in upload.chunks():
        digest.update(chunk)
    upload.seek(0)
    return digest.hexdigest()


def parsed_body_of(request: Any) -> bytes:
    """REST framework reads the stream without keeping it, for its CSRF check or for a permission."""
    try:
        if is_of_rest_framework(request) and request.stream is not None:  # it raises if another has read it
            return json.dumps(request.data, default=as_json).encode()
    except (RawPostDataException, TypeError) as error:
        raise Misuse(ALREADY_READ) from error
    raise Misuse(ALREADY_READ)
