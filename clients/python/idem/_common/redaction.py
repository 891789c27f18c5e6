"""Telling where a fault came from, without the data that its message may quote."""

import logging
import os
import re
import traceback
from collections.abc import Callable

from idem._common.faults import Advice, Misuse, name_of, sqlstate_of

log = logging.getLogger('idem')

ErrorHook = Callable[[Exception], object]

SAFE_TO_LOG = '_idem_safe_to_log'  # an attribute of an error
PACKAGE = os.path.dirname(os.path.dirname(__file__)) + os.sep
# A SQLSTATE and a message that names a missing table, function, privilege or argument, a refused login,
# the consumer that has had an id from another source, or why a message is not redone.
# Applications raise some of these states too, with messages of their own.
SAFE_SERVER_MESSAGE = re.compile(
    r'(42703|42883|42P01|3D000|3F000|28P01|ID009|ID010) |42501 permission denied for '
    r'|28000 (role "|no pg_hba)|22004 \w+ must not '
)


def safe_to_log[Error: BaseException](error: Error) -> Error:
    """Marks an error of the package's own, whose message quotes no data."""
    setattr(error, SAFE_TO_LOG, True)
    return error


def is_safe_to_log(error: BaseException) -> bool:
    return isinstance(error, Misuse) or SAFE_TO_LOG in vars(error)


def redacted(error: BaseException) -> str:
    """Lines to log after a fault: the class and the frames of the error, and of each that has led to it."""
    errors = [error]
    for known in errors:  # it grows meanwhile
        errors.extend(one for one in causes_and_members(known) if one not in errors)
    return '\ncaused by '.join(map(describe, errors))


def causes_and_members(error: BaseException) -> list[BaseException]:
    members = list(error.exceptions) if isinstance(error, BaseExceptionGroup) else []
    cause = error.__cause__ if error.__suppress_context__ else error.__context__
    return members if cause is None else [cause, *members]


def describe(error: BaseException) -> str:
    frames = [(frame.f_code, line) for frame, line in traceback.walk_tb(error.__traceback__)]
    heading = type(error).__name__
    if is_safe_to_log(error):
        heading += f': {error}'
    elif error.__cause__ is None and (state := sqlstate_of(error)) and SAFE_SERVER_MESSAGE.match(f'{state} {error}'):
        heading += ': ' + str(error).partition('\n')[0]  # the next lines quote the statement
    advice = [note for note in getattr(error, '__notes__', ()) if isinstance(note, Advice)]
    places = [
        f'  File "{code.co_filename}", line {line}, in {code.co_name}'
        for code, line in frames
        if not code.co_filename.startswith(PACKAGE)
    ]
    return '\n'.join([heading, *advice, *places])


def call_error_hook(hook: ErrorHook | None, error: Exception) -> None:
    """Gives the application an error that the package does not raise.  A failure of the hook changes no outcome."""
    try:
        if hook:
            hook(error)
    except Exception as another:
        log.error('on_error raised %s\n%s', name_of(another), redacted(another))
