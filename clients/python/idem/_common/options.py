"""A dataclass's option, whose name a subclass may have given to a member of its own."""

from typing import Any


def drop_default(owner: Any, name: str) -> None:
    """For __post_init__.  As an attribute of the instance, the default would hide the subclass's member."""
    if name in vars(owner) and vars(owner)[name] is owner.__dataclass_fields__[name].default:
        del vars(owner)[name]


def option_of(owner: Any, name: str) -> Any:
    """What the instance was given, and never the subclass's member."""
    is_given = name in vars(owner) or any(name in getattr(kind, '__slots__', ()) for kind in type(owner).__mro__)
    return getattr(owner, name) if is_given else owner.__dataclass_fields__[name].default


def initial_option(owner: Any, base: Any, name: str) -> Any:
    """For __post_init__: what the constructor was given, unless a subclass has a field of that name too."""
    declared = base.__dataclass_fields__[name]
    if owner.__dataclass_fields__[name] is not declared:
        return declared.default
    given = option_of(owner, name)
    drop_default(owner, name)
    return given
