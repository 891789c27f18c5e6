"""Prints what the docstrings of the Python package leave out, and exits with 1 if there is anything.

Usage: docstrings.py FOLDER, which contains the package idem

A function or class describes each of its parameters under Args or Attributes.  An asynchronous one may leave that to
the blocking one, with the words "are those of `idem.NAME`".  A field or an alias has a string after its declaration.
"""

import ast
import dataclasses
import inspect
import pkgutil
import re
import sys
from importlib import import_module
from itertools import pairwise
from typing import get_args

PUBLIC_MODULES = 'idem', 'idem.aio', 'idem.django', 'idem.sqlalchemy', 'idem.testing'


def is_ours(thing):
    return getattr(thing, '__module__', '').split('.')[0] == 'idem'


def documented_in(statements):
    """The names that a module or class declares with a string after them, which exists only in the source."""
    for declaration, following in pairwise(statements):
        if isinstance(following, ast.Expr) and isinstance(following.value, ast.Constant):
            match declaration:
                case ast.AnnAssign(target=ast.Name(name)) | ast.Assign(targets=[ast.Name(name)]):
                    yield name


def read_sources():
    """The documented aliases, the documented fields of each class, and the classes with a docstring in the source."""
    aliases, fields, described_classes = set(), {}, set()
    for module in [module for name, module in sys.modules.items() if name.startswith('idem._')]:
        statements = ast.parse(inspect.getsource(module)).body
        aliases.update(documented_in(statements))
        for node in statements:
            if isinstance(node, ast.ClassDef):
                kind = getattr(module, node.name)
                fields[kind] = set(documented_in(node.body))
                if ast.get_docstring(node):
                    described_classes.add(kind)
    return aliases, fields, described_classes


def parameters_of(thing):
    if inspect.isclass(thing) and thing.__init__ is RuntimeError.__init__:      # it has no signature
        return
    for name, parameter in inspect.signature(thing).parameters.items():
        if parameter.kind is parameter.VAR_KEYWORD:     # Unpack[a TypedDict]
            yield from get_args(parameter.annotation)[0].__annotations__
        elif name != 'self':
            yield name


def described_by(thing):
    text = inspect.cleandoc(thing.__doc__)
    sections = re.findall(r'^(?:Args|Attributes):\n((?:    .*\n|\n)*)', text + '\n', re.M)
    names = set(re.findall(r'^    \*?(\w+):\s+\S', ''.join(sections), re.M))
    twin = re.search(r'are\s+those\s+of\s+`(idem[\w.]+)`', text)
    other = twin and pkgutil.resolve_name(twin[1])
    return names | described_by(other) if other and other.__doc__ else names


def check_callable(name, thing, has_docstring):
    if not has_docstring:
        yield f'{name} has no docstring'
        return
    described = described_by(thing)
    yield from (f'{name} does not describe its parameter {one}' for one in parameters_of(thing) if one not in described)


def members_of(kind):
    names = {name for base in kind.__mro__ if is_ours(base) for name in vars(base)}
    if dataclasses.is_dataclass(kind):
        names.update(field.name for field in dataclasses.fields(kind))
    return sorted(name for name in names if not name.startswith('_'))


def check_class(name, kind):
    yield from check_callable(name, kind, kind in DESCRIBED_CLASSES)
    fields = {field for base in kind.__mro__ for field in FIELDS.get(base, ())}
    for member in members_of(kind):
        if member in fields:
            continue
        value = getattr(kind, member, None)
        if inspect.isroutine(value) and value.__name__ == member:       # otherwise it is the default of a field
            yield from check_callable(f'{name}.{member}', value, value.__doc__)
        elif not (isinstance(value, property) and value.__doc__):
            yield f'{name}.{member} has no docstring'


def check_module(module):
    if not module.__doc__:
        yield f'{module.__name__} has no docstring'
    for name in module.__all__:
        thing, full_name = getattr(module, name), f'{module.__name__}.{name}'
        if inspect.isclass(thing) and is_ours(thing):
            yield from check_class(full_name, thing)
        elif inspect.isfunction(thing):
            yield from check_callable(full_name, thing, thing.__doc__)
        elif full_name not in PUBLIC_MODULES and name not in ALIASES:
            yield f'{full_name} has no docstring'


if len(sys.argv) != 2:
    sys.exit(__doc__)
sys.dont_write_bytecode = True
sys.path.insert(0, sys.argv[1])
modules = [import_module(name) for name in PUBLIC_MODULES]
ALIASES, FIELDS, DESCRIBED_CLASSES = read_sources()
findings = [finding for module in modules for finding in check_module(module)]
for finding in findings:
    print(finding)
sys.exit(1 if findings else 0)
