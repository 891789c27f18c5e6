"""What PostgreSQL can't take as text or jsonb.  Its own refusal would quote the data in the server's log."""

import re

NOT_IN_TEXT = re.compile('[\0\ud800-\udfff]')


def is_text(value: str) -> bool:
    """Whether it has neither a NUL nor half of a surrogate pair."""
    return not NOT_IN_TEXT.search(value)
