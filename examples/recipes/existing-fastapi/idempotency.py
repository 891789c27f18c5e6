"""Helpers for a FastAPI route that calls idem.once with its SQLAlchemy session. orders.py shows how to use them."""

import hashlib
import json
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from typing import TYPE_CHECKING, Any

import idem
from fastapi import FastAPI, Request, Response
from sqlalchemy.exc import IntegrityError
from sqlalchemy.orm import Session

if TYPE_CHECKING:  # the import needs greenlet, which a synchronous service may lack
    from sqlalchemy.ext.asyncio import AsyncSession


def add_exception_handlers(app: FastAPI) -> None:
    """Call this once, when you create the application."""

    @app.exception_handler(idem.BadRequest)
    def bad_request(request: Request, error: idem.BadRequest) -> Response:
        return reply(error.response)

    @app.exception_handler(idem.Unavailable)
    def unavailable(request: Request, error: idem.Unavailable) -> Response:
        return Response(status_code=503, headers={'Retry-After': '1'})


@contextmanager
def commits_deferred(db: Session | AsyncSession) -> Iterator[None]:
    """Turns session.commit() into a flush inside work. Other routes that share the code still commit."""
    session: Any = getattr(db, 'sync_session', db)  # behind an AsyncSession

    def flush_and_expire() -> None:
        session.flush()
        if session.expire_on_commit:
            session.expire_all()

    session.commit = flush_and_expire
    try:
        yield
    finally:
        del session.commit


async def request_content(request: Request) -> bytes:
    """A dependency that returns what identifies the request: its method, its path with the query, and its body."""
    return f'{request.method} {request.url.path}?{request.url.query}\n'.encode() + await body_of(request)


async def body_of(request: Request) -> bytes:
    content_type = request.headers.get('Content-Type', '').lower()
    if content_type.startswith('multipart/form-data'):  # its boundary changes with each retry
        with suppress(RuntimeError):
            await request.body()  # keeps the bytes for a route that reads them
        return await fields_of(request)
    try:
        return await request.body()
    except RuntimeError:  # FastAPI keeps no bytes of a form that it has parsed
        if not content_type.startswith('application/x-www-form-urlencoded'):
            raise
        return await fields_of(request)


async def fields_of(request: Request) -> bytes:
    fields: list[list[str | None]] = []
    for name, value in (await request.form()).multi_items():
        if isinstance(value, str):
            fields.append([name, value])
        else:
            await value.seek(0)
            fields.append([name, value.filename, value.content_type, hashlib.sha256(await value.read()).hexdigest()])
            await value.seek(0)
    return json.dumps(fields).encode()


def reply(response: idem.Response, injected: Response | None = None) -> Response:
    """FastAPI drops the headers and cookies of the injected Response if a route returns its own, so add them."""
    result = Response(response.body, response.status, {name: value for name, value in response.headers})
    if injected is not None:
        result.headers.raw.extend(injected.headers.raw)
    return result


def add_if_new(db: Session, row: object) -> bool:
    """Goes on after a database error with a savepoint, since rollback() would undo idem's record too."""
    try:
        with db.begin_nested():
            db.add(row)
    except IntegrityError:
        return False
    return True
