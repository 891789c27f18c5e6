"""An inbox without options, on each driver: the order of a key, discarded events, and one id from two sources."""

import asyncio
from uuid import UUID, uuid4

import idem
import idem.sqlalchemy
import pytest
from consumers import LETTERS, effects
from sqlalchemy import NullPool, create_engine, orm, text
from sqlalchemy.ext.asyncio import async_sessionmaker, create_async_engine
from support import ASYNC_DATABASE, DATABASE, empty_tables, sql  # noqa: F401

WRITE = "INSERT INTO effect SELECT gen_random_uuid(), count(*), '{}' FROM effect"
STORED_IDS = 'SELECT count(*) FROM idem.inbox'


class Service:
    """Its effect writes a message's value, unless that is among the broken ones."""

    def __init__(self, database, is_async=False, statement=str):
        self.database, self.is_async, self.statement = database, is_async, statement
        self.broken, self.event_ids, self.options, self.offset = set(), [], {}, 0

    def effect(self, db, message):
        if message.value.decode() in self.broken:
            raise ValueError
        self.event_ids.append(message.event_id)
        return db.execute(self.statement(WRITE.format(message.value.decode())))

    async def async_effect(self, db, message):
        await self.effect(db, message)

    def call(self, method, *arguments):
        kind, effect = (idem.aio.Inbox, self.async_effect) if self.is_async else (idem.Inbox, self.effect)
        result = getattr(kind('c', self.database, effect, **self.options), method)(*arguments)
        return asyncio.run(result) if self.is_async else result

    def message(self, value, event_id=None, key='k', source='/shop', topic='t'):
        self.offset += 1
        headers = {'ce_id': event_id or value} | ({'ce_source': source} if source else {})
        return idem.Message(topic, 0, self.offset, headers['ce_id'], key, value.encode(), headers)

    def send(self, value, **parts):
        (outcome,) = self.call('handle_batch', [self.message(value, **parts)])
        return outcome

    def repair_and_requeue(self):
        self.broken.clear()
        sql("SELECT inbox_requeue('c')")
        for _ in range(len(sql(LETTERS))):  # a call may end after one letter
            self.call('handle_requeued')


def on_sqlalchemy(driver):
    sessions = orm.sessionmaker(create_engine(f'postgresql+{driver}://', poolclass=NullPool))
    return Service(idem.sqlalchemy.Database(sessions), statement=text)


def on_asyncpg():
    sessions = async_sessionmaker(create_async_engine('postgresql+asyncpg://', poolclass=NullPool))
    return Service(idem.sqlalchemy.AsyncDatabase(sessions), is_async=True, statement=text)


SERVICES = {
    'psycopg': lambda: Service(DATABASE),
    'async-psycopg': lambda: Service(ASYNC_DATABASE, is_async=True),
    'sqlalchemy': lambda: on_sqlalchemy('psycopg'),
    'asyncpg': on_asyncpg,
}


@pytest.fixture(params=SERVICES)
def service(request):
    return SERVICES[request.param]()


def test_requeued_event_comes_before_the_later_ones_of_its_key(service):
    service.broken.add('paid')
    assert [service.send('paid'), service.send('refunded')] == ['dead', 'dead']
    assert service.send('other', key='other') == 'applied'
    service.repair_and_requeue()
    assert (effects(), sql(LETTERS)) == (['other', 'paid', 'refunded'], [('applied',)] * 2)


def test_without_order_they_overtake_it(service):
    service.options['ordered'] = False
    service.broken.add('paid')
    assert [service.send('paid'), service.send('refunded')] == ['dead', 'applied']
    service.repair_and_requeue()
    assert (effects(), sql(LETTERS)) == (['refunded', 'paid'], [('applied',)])


@pytest.mark.parametrize('options', [{}, {'ordered': False}])
def test_corrected_copy_settles_the_letter(service, options):
    service.options = options
    service.broken.add('wrong')
    assert [service.send(value, event_id='1') for value in ('wrong', 'corrected')] == ['dead', 'applied']
    assert (effects(), sql(LETTERS)) == (['corrected'], [('applied',)])


def test_discarded_event_is_not_applied_when_it_comes_again(service):
    service.broken.add('a')
    service.send('a')
    sql("SELECT inbox_discard('c', reason => 'a test order')")
    service.broken.clear()
    assert [service.send('a'), service.send('b')] == ['duplicate', 'applied']
    assert (effects(), sql(LETTERS)) == (['b'], [('discarded',)])


@pytest.mark.parametrize('odd', ['', 'NULL', ' a, {"b"} \\x00\\ é%s :key'])
def test_any_topic_key_and_id_arrive_unchanged(service, odd):
    parts = {'topic': odd or 't', 'key': odd.encode() + b'\0\xff' * bool(odd), 'source': odd}
    service.broken.add('first')
    assert [service.send(value, event_id=value + odd, **parts) for value in ('first', 'second')] == ['dead', 'dead']
    assert service.send('third', **parts | {'key': None}) == 'applied'
    service.repair_and_requeue()
    assert service.send('second', event_id='second' + odd, **parts) == 'duplicate'
    assert effects() == ['third', 'first', 'second']


def test_id_of_another_source_becomes_a_letter_that_a_requeue_applies(service, caplog):
    def send_both():
        batch = [service.message(name, event_id='1001', source=f'/{name}') for name in ('shop', 'billing')]
        return service.call('handle_batch', batch)

    assert send_both() == ['applied', 'dead']
    ((attempts, error),) = sql('SELECT attempts, error FROM idem.dead_letter')
    assert attempts == 1
    assert error.startswith('ID009: ') and 'another ce_source' in error and 'Requeue' in error
    assert 'another ce_source' in caplog.text

    service.repair_and_requeue()
    assert send_both() == ['duplicate', 'duplicate']
    assert (effects(), sql(LETTERS), sql(STORED_IDS)) == (['shop', 'billing'], [('applied',)], [(2,)])
    assert sql('SELECT event_id FROM idem.dead_letter') == [(UUID(service.event_ids[-1].decode()),)]


def test_id_in_place_of_ce_id_does_not_belong_to_the_source(service):
    batch = [service.message(name, source=f'/{name}')._replace(event_id=1001) for name in ('shop', 'billing')]
    assert service.call('handle_batch', batch) == ['applied', 'duplicate']
    assert (effects(), sql(LETTERS), sql(STORED_IDS)) == (['shop'], [], [(1,)])


@pytest.mark.parametrize('ce_id', [{}, {'ce_id': '1001'}], ids=['absent', 'equal'])
def test_id_belongs_to_the_source_unless_ce_id_differs(service, ce_id):
    shop, billing = (
        service.message(name)._replace(event_id=1001, headers=ce_id | {'ce_source': f'/{name}'})
        for name in ('shop', 'billing')
    )
    assert service.call('handle_batch', [shop, billing]) == ['applied', 'dead']
    assert (effects(), sql(LETTERS)) == (['shop'], [('dead',)])


def test_requeued_letter_stores_its_source(service):
    service.broken.add('shop')
    service.send('shop', event_id='1001')
    service.repair_and_requeue()
    sql('DELETE FROM idem.dead_letter')  # it would tell the source too
    assert service.send('billing', event_id='1001', source='/billing') == 'dead'
    assert effects() == ['shop']


@pytest.mark.parametrize(
    ('event_id', 'sources', 'options'),
    [
        (str(uuid4()), ['/shop', '/billing'], {}),
        ('1001', [None, '/billing'], {}),
        ('1001', ['/shop', None], {}),
        ('1001', ['/shop', '/billing'], {'event_id': lambda message: message.header('ce_id')}),
    ],
    ids=['uuid', 'none stored', 'none given', 'id function'],
)
def test_source_does_not_count(service, event_id, sources, options):
    service.options = options
    assert [service.send('a', event_id=event_id, source=source) for source in sources] == ['applied', 'duplicate']
    assert (effects(), sql(LETTERS), sql(STORED_IDS)) == (['a'], [], [(1,)])
