"""A dataclass's option or method, whose name a subclass may have given to a member of its own."""

from typing import Any, TypeVar, cast

from idem._common.annotations import is_annotated

Method = TypeVar('Method')


def drop_default(owner: Any, name: str) -> None:
    """For __post_init__.  As an attribute of the instance, the default would hide the subclass's member."""
    if name in vars(owner) and vars(owner)[name] is owner.__dataclass_fields__[name].default:
        del vars(owner)[name]


def option_of(owner: Any, name: str) -> Any:
    """What the instance was given, and never the subclass's member."""
    is_given = name in vars(owner) or any(name in getattr(kind, '__slots__', ()) for kind in type(owner).__mro__)
    return getattr(owner, name) if is_given else owner.__dataclass_fields__[name].default


def initial_option(owner: Any, base: Any, name: str) -> Any:
    """What the constructor was given, unless a subclass has a field of that name too."""
    declared = base.__dataclass_fields__[name]
    if owner.__dataclass_fields__[name] is not declared:
        return declared.default
    given = option_of(owner, name)
    drop_default(owner, name)
    return given


class YieldingMethod:
    def __init__(self, method: Any) -> None:
        self.method = method

    def __set_name__(self, base: Any, name: str) -> None:
        self.base, self.name = base, name

    def __get__(self, instance: object, kind: type) -> Any:
        if instance is None and is_annotated(kind, self.name):
            raise AttributeError(self.name)
        later_bases = super(self.base, kind if instance is None else instance)
        return getattr(later_bases, self.name, self.method.__get__(instance, kind))


def yields_to_subclass(method: Method) -> Method:
    """The method neither hides a mixin's member of its name, nor becomes the default of a subclass's field."""
    return cast(Method, YieldingMethod(method))
