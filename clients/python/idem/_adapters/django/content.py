"""What counts as the content of a request to a view, so that a key that is reused for another request is refused."""

import hashlib
import json
from typing import Any

from django.http.request import RawPostDataException

from idem._common.faults import Misuse
from idem._requests.record import Mode

FORMS = ('application/x-www-form-urlencoded', 'multipart/form-data')
CSRF_FIELD = 'csrfmiddlewaretoken'      # it differs each time that it is rendered
ALREADY_READ = "idem can't hash a body whose stream was read before the view: have that code use request.body"


def is_of_rest_framework(request: Any) -> bool:
    return hasattr(request, 'parser_context')


def content_of(request: Any) -> tuple[bytes, Mode]:
    """The bytes to hash, and how.  The view can still read the request afterwards."""
    media_type = request.META.get('CONTENT_TYPE', '').partition(';')[0].strip().lower()
    if media_type in FORMS and (request.method == 'POST' or is_of_rest_framework(request)):     # Django parses no other
        return form_of(request), 'raw'
    try:
        return request.body, 'exact' if media_type.endswith(('/json', '+json')) else 'raw'
    except RawPostDataException:
        return parsed_body_of(request), 'exact'


def form_of(request: Any) -> bytes:
    """A client chooses a new boundary for each retry, so the bytes of a form would not do."""
    if not request.POST and not request.FILES and int(request.META.get('CONTENT_LENGTH') or 0) > empty_size(request):
        raise Misuse(ALREADY_READ)
    fields = {name: values for name, values in request.POST.lists() if name != CSRF_FIELD}
    files = {name: [[upload.name, digest_of(upload)] for upload in uploads] for name, uploads in request.FILES.lists()}
    return json.dumps([fields, files], sort_keys=True).encode()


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
        if is_of_rest_framework(request) and request.stream is not None:    # it raises if another has read it
            return json.dumps(request.data).encode()
    except (RawPostDataException, TypeError) as error:
        raise Misuse(ALREADY_READ) from error
    raise Misuse(ALREADY_READ)
