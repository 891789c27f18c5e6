"""What is sent to the client."""

import json
from collections.abc import Sequence
from typing import Any, NamedTuple

from idem._common.json import json_of, warn_if_encoded
from idem._common.redaction import safe_to_log

PROBLEM = ('content-type', 'application/problem+json')
# Those about the key are as in idem_http_problem.
BAD_REQUESTS = {
    'idempotency_key_missing': (
        'Idempotency-Key missing',
        'This operation needs an Idempotency-Key header. Make a new key for each new request, and keep it for retries.',
    ),
    'idempotency_key_malformed': (
        'Idempotency-Key malformed',
        'Send one Idempotency-Key header, with a key of 1 to 255 characters and without control characters.',
    ),
    'request_malformed': ('Request malformed', 'The body of the request is not valid.'),
}


class Response(NamedTuple):
    status: int
    body: bytes
    headers: Sequence[Sequence[str]] = (('content-type', 'application/json'),)

    @classmethod
    def json(cls, status: int, document: object) -> 'Response':
        """UUIDs, decimals, dates and times become strings."""
        warn_if_encoded(document)
        return cls(status, json_of(document, 'document').encode())

    @property
    def code(self) -> str | None:
        """The code of one of idem's problem documents, such as operation_in_progress."""
        if not isinstance(self.body, bytes) or not self.body.startswith(b'{"type":"urn:idem:problem:'):
            return None
        return str(json.loads(self.body)['code'])


class BadRequest(Exception):
    """The client's key or body is at fault: send its response."""

    def __init__(self, code: str) -> None:
        super().__init__(code)
        self.code = code

    @property
    def response(self) -> Response:
        title, detail = BAD_REQUESTS.get(self.code, ('Bad request', 'The request is not valid.'))
        return Response(400, problem(400, self.code, title, detail), (PROBLEM,))


class NotAResponse(TypeError, AttributeError):
    """What a callback has returned lacks an attribute of Response."""


def require_response(callback: str, given: object, *more_attributes: str) -> None:
    """Any object with the attributes of a Response will do."""
    has_number = hasattr(getattr(given, 'status', None), '__int__')
    if not has_number or not all(hasattr(given, name) for name in ('body', 'headers', *more_attributes)):
        kind = 'None' if given is None else f'{type(given).__module__}.{type(given).__name__}'
        raise safe_to_log(NotAResponse(f'{callback} must return an idem.Response with a numeric status, not {kind}: '
                                       'return idem.Response.json(201, document), or idem.Response(status, body)'))


def problem(status: int, code: str, title: str, detail: str) -> bytes:
    document = {'type': f'urn:idem:problem:{code}', 'title': title, 'status': status, 'detail': detail, 'code': code}
    return json.dumps(document, separators=(',', ':')).encode()


def response_of(row: Any) -> Response:
    return Response(row.status, bytes(row.body or b''), row.headers)


TRY_AGAIN = Response(503, problem(503, 'try_again', 'Try again', 'Send the same request again, with the same key.'),
                     (PROBLEM, ('retry-after', '1')))
