"""Looks at a user's classes and functions without evaluating their annotations.

From Python 3.14 on, reading annotations evaluates them, which fails for a name that is defined later, or only for a
type checker.
"""

import inspect
import sys
from collections.abc import Callable

if sys.version_info >= (3, 14):
    from annotationlib import Format, get_annotations

    def is_annotated(kind: type, name: str) -> bool:
        return name in get_annotations(kind, format=Format.FORWARDREF)

    def signature_of(function: Callable[..., object]) -> inspect.Signature:
        return inspect.signature(function, annotation_format=Format.FORWARDREF)

else:

    def is_annotated(kind: type, name: str) -> bool:
        return name in kind.__annotations__

    def signature_of(function: Callable[..., object]) -> inspect.Signature:
        return inspect.signature(function)
