"""Builds the pages of the reference with pdoc.  It needs pdoc, SQLAlchemy and Django.

Usage: api_docs.py FOLDER

pdoc's own command can't do it.  It would find no source for the classes whose __module__ is set for pickles, take
those that idem.aio renames for variables, and hide the members that come from private base classes.
"""

import inspect
import re
import sys
import warnings
from pathlib import Path
from typing import Any, Unpack, get_origin

import idem.django
import idem.sqlalchemy
import idem.testing
import pdoc  # type: ignore[import-not-found, unused-ignore]
import sqlalchemy.ext.asyncio

PUBLIC_MODULES = idem, idem.aio, idem.django, idem.sqlalchemy, idem.testing
PRIVATE_MODULES = [module for name, module in sys.modules.items() if name.startswith('idem._')]
PRIVATE_NAME = re.compile(r'\bidem\._[\w.]+\.(\w+)')


class Text(str):
    """An annotation that pdoc shows as it is."""

    def __repr__(self) -> str:
        return str(self)


def restore_modules() -> None:
    for module in PRIVATE_MODULES:
        for name in re.findall(r'^class (\w+)', inspect.getsource(module), re.M):
            getattr(module, name).__module__ = module.__name__


def public_type(annotation: object) -> object:
    if annotation is inspect.Signature.empty or get_origin(annotation) is Unpack:     # the docstring has the options
        return inspect.Signature.empty
    return Text(PRIVATE_NAME.sub(lambda found: f'idem.{found[1]}' if found[1] in idem.__all__ else found[1],
                                 inspect.formatannotation(annotation)))


def tidy(member: Any) -> Any:
    if member.kind == 'function':
        signature = member.signature
        parameters = [one.replace(annotation=public_type(one.annotation)) for one in signature.parameters.values()]
        member.signature = signature.replace(parameters=parameters,
                                             return_annotation=public_type(signature.return_annotation))
        member.decorators = [name for name in member.decorators if name == '@classmethod']
    elif member.kind == 'variable':
        member.annotation = public_type(member.annotation)
    return member


def class_page(module: str, name: str, kind: type) -> Any:
    page = pdoc.doc.Class(module, name, kind, (kind.__module__, kind.__qualname__))
    page.bases = [base for base in page.bases if base[0] == 'builtins']
    page.decorators = []
    page.inherited_members = {}
    fields = getattr(kind, '__dataclass_fields__', {})
    for member in [member for member in page.members.values() if member.kind == 'function']:
        if member.name in fields:       # a callback, whose default pdoc takes for a method
            page.members[member.name] = pdoc.doc.Variable(
                module, member.qualname, taken_from=member.taken_from, docstring=member.docstring,
                annotation=fields[member.name].type)
        else:                           # getattr resolves yields_to_subclass
            function = getattr(kind, member.name)
            page.members[member.name] = pdoc.doc.Function(module, member.qualname, function, member.taken_from)
    ours = [tidy(member) for member in page.members.values() if member.taken_from[0].startswith('idem.')]
    page.own_members = sorted(ours, key=lambda member: (member.name != '__init__', member.kind == 'variable'))
    return page


def alias_page(module: str, name: str, value: object) -> Any:
    """Its docstring is in the private module that declares it."""
    declarations = (pdoc.doc_ast.walk_tree(private).var_docstrings for private in PRIVATE_MODULES)
    docstring, = (declared[name] for declared in declarations if name in declared)
    return pdoc.doc.Variable(module, name, taken_from=(module, name), docstring=docstring, default_value=value)


def build(folder: Path) -> None:
    restore_modules()
    vars(sys.modules[idem.sqlalchemy.Database.__module__]).update(      # it imports them only for type checkers
        {name: getattr(sqlalchemy.ext.asyncio, name) for name in ('async_sessionmaker', 'async_scoped_session')})
    for module in PUBLIC_MODULES:
        members = pdoc.doc.Module.from_name(module.__name__).members        # pdoc caches the module
        for name in members:
            value = getattr(module, name)
            if inspect.isfunction(value):
                tidy(members[name])
            elif value.__module__.startswith('idem.'):
                members[name] = class_page(module.__name__, name, value)
            else:
                members[name] = alias_page(module.__name__, name, value)
    pdoc.render.configure(docformat='google', show_source=False)
    pdoc.pdoc('idem', 'idem.django', 'idem.sqlalchemy', 'idem.testing', output_directory=folder)    # idem has idem.aio


if len(sys.argv) != 2:
    sys.exit(__doc__)
warnings.filterwarnings('error', module='pdoc')
build(Path(sys.argv[1]))
