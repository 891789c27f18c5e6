"""The paths under which imports and pickles of other releases look for a class."""

import pickle
from importlib import import_module
from uuid import UUID

import idem
import pytest

NAMES_OF_0_5_0 = {
    'call': 'Answer AsyncCall Attempt Call CallFlow Stale',
    'database': 'AsyncConnection AsyncDatabase Atomic Connection Database KeptConnection PsycopgLink SubclassLink',
    'faults': 'CommitRefused Fault Misuse Unavailable',
    'inbox': 'AsyncInbox Inbox InboxFlow Outcome',
    'message': 'Fields Headers Message Part',
    'outbox': 'AsyncWriter Options Writer async_emit emit',
    'record': 'Id Mode NotFinal Request async_once once',
    'response': 'BadRequest Response',
}

# A class, its module in a new pickle, and its module in one of 0.6.0.
CLASSES = [
    (idem.Attempt, 'idem', 'idem._requests.call'),
    (idem.BadRequest, 'idem', 'idem._requests.response'),
    (idem.Call, 'idem', 'idem._api.call'),
    (idem.ConsumerStatus, 'idem', 'idem._inbox.status'),
    (idem.Database, 'idem', 'idem._adapters.psycopg.database'),
    (idem.Inbox, 'idem', 'idem._api.inbox'),
    (idem.Message, 'idem', 'idem._inbox.message'),
    (idem.Misuse, 'idem.faults', 'idem._common.faults'),
    (idem.Response, 'idem', 'idem._requests.response'),
    (idem.aio.Call, 'idem.call', 'idem._api.call'),
    (idem.aio.Database, 'idem.database', 'idem._adapters.psycopg.database'),
    (idem.aio.Inbox, 'idem.inbox', 'idem._api.inbox'),
    (idem.django.Database, 'idem.django', 'idem._adapters.django.database'),
    (idem.runtime.WrongKind, 'idem.runtime', 'idem._common.runtime'),
    (idem.sqlalchemy.AsyncDatabase, 'idem.sqlalchemy', 'idem._adapters.sqlalchemy.database'),
    (idem.sqlalchemy.Database, 'idem.sqlalchemy', 'idem._adapters.sqlalchemy.database'),
]


def reference(module, kind):
    """How protocol 0 of pickle names a class."""
    return f'c{module}\n{kind.__name__}\n'.encode()


@pytest.mark.parametrize('name', NAMES_OF_0_5_0)
def test_former_module_has_its_own_names_and_those_of_the_package(name):
    module = vars(idem)[name]
    assert module is import_module(f'idem.{name}')
    assert set(NAMES_OF_0_5_0[name].split()) <= set(vars(module))
    assert [getattr(module, one) for one in idem.__all__] == [getattr(idem, one) for one in idem.__all__]


@pytest.mark.parametrize(('kind', 'module', 'private_module'), CLASSES)
def test_private_module_is_loaded_but_never_written(kind, module, private_module):
    assert pickle.dumps(kind, 0).startswith(reference(module, kind))
    assert pickle.loads(reference(private_module, kind) + pickle.STOP) is kind


@pytest.mark.parametrize(
    ('value', 'former_modules'),
    [
        (idem.Response(201, b'{}'), ['idem.record', 'idem.response']),
        (idem.Message('t', 0, 0, b'id', None, b'{}', []), ['idem.inbox', 'idem.message']),
        (idem.Attempt('p', 'k', 1, UUID(int=1), {}), ['idem.call']),
    ],
)
def test_pickle_that_names_a_former_module(value, former_modules):
    before, after = pickle.dumps(value, 0).split(reference('idem', type(value)))
    for module in former_modules:
        assert pickle.loads(before + reference(module, type(value)) + after) == value
