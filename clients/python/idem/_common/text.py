"""What PostgreSQL can't take as text or jsonb.  Its own refusal would quote the data in the server's log."""

import json
import re
from typing import NoReturn

from idem._common.redaction import safe_to_log

SURROGATE = re.compile('[\ud800-\udfff]')
# In JSON without escaped backslashes: a NUL, a first half without a second, or a second half without a first.
BAD_ESCAPE = re.compile(
    r"""\\u (?:
        0000
        | [dD][89abAB].. (?! \\u[dD][c-fC-F] )
        | [dD][c-fC-F] (?<! \\u[dD][89abAB].. \\u.. )
    )""",
    re.VERBOSE,
)


def is_text(value: str) -> bool:
    """Whether it has neither a NUL nor half of a surrogate pair."""
    return '\0' not in value and (value.isascii() or not SURROGATE.search(value))


def require_text(value: str, argument: str) -> None:
    if not is_text(value):
        refuse_character(argument)


def require_jsonb(text: str, argument: str) -> None:
    require_finite(text, argument)
    if '\\' in text and BAD_ESCAPE.search(text.replace('\\\\', '__')):
        refuse_character(argument)


def require_finite(text: str, argument: str) -> None:
    """For JSON from any encoder.  It is parsed only if it has one of the words, which may be inside a string."""
    if 'NaN' in text or 'Infinity' in text:
        json.loads(text, parse_constant=lambda _: refuse_number(argument))


def refuse_character(argument: str) -> NoReturn:
    message = f"{argument} has a NUL or half of a surrogate pair, which PostgreSQL can't store: remove that character"
    raise safe_to_log(ValueError(message)) from None


def refuse_number(argument: str) -> NoReturn:
    raise safe_to_log(ValueError(f'{argument} has a NaN or an infinity, which JSON lacks: use None or a string'))
