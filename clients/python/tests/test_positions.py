"""consume when the database or Kafka has forgotten something, with a stand-in for one partition and its group."""

import time
from unittest.mock import Mock, patch

import idem
import pytest
from consumers import effect, effects, message
from idem._inbox.steps import InboxSteps
from support import DATABASE, empty_tables, sql  # noqa: F401

PARTITION = ('t', 0)
TABLES = ('effect', 'idem.inbox', 'idem.inbox_position', 'idem.dead_letter', 'idem.outbox')
CAUSES = 'SELECT cause, kafka_offset FROM idem.open_letters ORDER BY kafka_offset'


class Kafka:
    """Also the loop's client.  It has the records from the offset `oldest` on."""

    def __init__(self):
        self.records, self.oldest, self.of_group = [], 0, None
        self.has_joined, self.offset = False, None

    def send(self, names):
        for name in names.split():
            headers = {'ce_id': name, 'ce_type': 'paid'}
            self.records.append(message(len(self.records), name, name)._replace(headers=headers))

    def as_client(self, _, loop):
        self.loop = loop
        return self

    async def poll(self, limit, seconds):
        time.sleep(seconds)
        if not self.has_joined:
            self.has_joined = True
            self.loop.assign([PARTITION])
        elif self.offset is not None and not self.oldest <= self.offset <= len(self.records):
            self.loop.positions.out_of_range.add(PARTITION)
        elif self.offset is not None:
            for record in self.records[self.offset : self.offset + limit]:
                self.loop.receive(record, 0)
                self.offset += 1

    async def locate(self, _):
        return {PARTITION: self.loop.positions.offsets(PARTITION, self.of_group, self.oldest, len(self.records))}

    def read(self, position):
        self.offset = position.read_from()

    def move_group(self, _, offset):
        self.of_group = offset

    def mark(self, done):
        self.of_group = done.offset + 1

    def set_paused(self, *_):
        pass

    async def close(self):
        self.has_joined, self.offset = False, None


def emitting_effect(db, received):
    effect(db, received)
    if received.value.startswith(b'emits'):
        db.execute("SELECT outbox_emit('invoices', 'k', 'issued', '{}')")


def run(kafka, *stages, batch_size=1):
    """Consumes through the stages.  Each is a condition to wait for, and what happens then."""

    def is_over():
        if waiting and waiting[0][0]():
            _, *actions = waiting.pop(0)
            for action in actions:
                action()
        return not waiting or time.monotonic() > deadline

    waiting, deadline = list(stages), time.monotonic() + 120
    with patch('idem._inbox.kafka.confluent.ConfluentClient', kafka.as_client):
        idem.Inbox('c', DATABASE, emitting_effect).consume({}, ['t'], batch_size=batch_size, stop=Mock(is_set=is_over))
    assert not waiting


def applied(name):
    return lambda: name in effects()


def read(kafka, names, **options):
    kafka.send(names)
    run(kafka, [applied(names.split()[-1])], **options)


@pytest.fixture
def kafka():
    """Has a and b applied, and a backup of that state."""
    kafka = Kafka()
    read(kafka, 'a b')
    sql('CREATE SCHEMA backup')
    for number, table in enumerate(TABLES):
        sql(f'CREATE TABLE backup.t{number} AS TABLE {table}')
    yield kafka
    sql('DROP SCHEMA backup CASCADE')


def restore():
    """TRUNCATE gives the table another file, and so the database another mark."""
    sql(';'.join(f'TRUNCATE {table}; INSERT INTO {table} TABLE backup.t{n}' for n, table in enumerate(TABLES)))


def restart():
    sql('CLUSTER idem.inbox_position USING inbox_position_pkey')


def test_lost_effects_are_redone_at_the_start(kafka):
    read(kafka, 'c d')
    restore()
    read(kafka, 'e')
    assert (effects(), sql(CAUSES)) == (['a', 'b', 'c', 'd', 'e'], [])


def test_lost_effects_are_redone_before_the_next_message(kafka):
    def fail_over():
        restore()
        kafka.loop.letters_due = kafka.loop.positions_due = time.monotonic() + 600
        kafka.send('e')

    kafka.send('c d')
    run(kafka, [applied('d'), fail_over], [applied('e')])
    assert effects() == ['a', 'b', 'c', 'd', 'e']


def test_idle_member_redoes_what_it_has_not_committed_either(kafka):
    def fail_over():
        restore()
        kafka.of_group = 2

    def has_stored_its_position():
        return sql('SELECT next_offset FROM idem.inbox_position') == [(4,)] and not kafka.loop.busy

    kafka.send('emits d')
    run(kafka, [has_stored_its_position, fail_over], [applied('d')])
    assert (effects(), sql(CAUSES)) == (['a', 'b', 'd'], [('ID010', 2)])


@pytest.mark.parametrize('batch_size', [1, 10])
def test_redone_effect_that_emits_becomes_a_letter(kafka, batch_size):
    read(kafka, 'c emits d')
    restore()
    read(kafka, 'emits-anew', batch_size=batch_size)
    assert (effects(), sql(CAUSES)) == (['a', 'b', 'c', 'd', 'emits-anew'], [('ID010', 3)])
    assert sql('SELECT attempts FROM idem.open_letters') == [(1,)]

    def has_failed_again():
        return sql("SELECT attempts FROM idem.open_letters WHERE state = 'dead'") == [(2,)]

    sql("SELECT inbox_requeue('c')")
    run(kafka, [has_failed_again])
    sql("""SELECT inbox_requeue('c', evidence => '"Kafka lacks it"')""")
    run(kafka, [applied('emits')])
    assert sql('SELECT state, attempts FROM idem.dead_letter') == [('applied', 2)]


def test_restart_makes_no_letter(kafka):
    def restart_with_a_backlog():
        restart()
        kafka.send('emits-2')

    kafka.send('emits-1')
    run(kafka, [applied('emits-1'), restart_with_a_backlog], [applied('emits-2')])
    assert (effects(), sql(CAUSES)) == (['a', 'b', 'emits-1', 'emits-2'], [])


def test_member_waits_when_its_database_becomes_a_copy(kafka):
    def become_a_copy():
        restore()
        sql("UPDATE idem.paused SET reason = 'restored copy'")

    def is_waiting():
        return kafka.loop.health.status().state == 'waiting_in_copy'

    def resume():
        sql("UPDATE idem.paused SET reason = 'tests'")
        assert (kafka.has_joined, effects()) == (False, ['a', 'b'])

    kafka.send('c')
    run(kafka, [applied('c'), become_a_copy], [is_waiting, resume], [applied('c')])


def test_expired_offsets_apply_nothing_again(kafka):
    sql('DELETE FROM idem.inbox')
    kafka.of_group = None
    read(kafka, 'c')
    assert effects() == ['a', 'b', 'c']


def test_records_that_are_deleted_while_it_runs_become_a_letter(kafka):
    def delete_unread():
        kafka.send('d e f')
        kafka.oldest = 5

    kafka.send('c')
    run(kafka, [applied('c'), delete_unread], [applied('f')])
    assert (effects(), sql(CAUSES)) == (['a', 'b', 'c', 'f'], [('Lost', 3)])


def test_records_at_reused_offsets_are_applied(kafka):
    del kafka.records[1]
    read(kafka, 'c d')
    assert (effects(), sql(CAUSES)) == (['a', 'b', 'c', 'd'], [('Lost', 2)])


def test_compaction_of_the_last_record_is_no_loss(kafka):
    kafka.send('c')
    kafka.records[1] = kafka.records[2]  # what a fetch from there finds
    run(kafka, [applied('c')])
    assert (effects(), sql(CAUSES)) == (['a', 'b', 'c'], [])


def test_new_topic_with_a_marker_at_the_last_offset_is_read_whole(kafka):
    kafka.records, kafka.of_group = [], None
    kafka.send('c marker d')
    kafka.records[1] = kafka.records[2]  # what a fetch from there finds
    run(kafka, [applied('d')])
    assert (effects(), sql(CAUSES)) == (['a', 'b', 'c', 'd'], [('Lost', 2)])


def test_operator_moves_the_group_forward(kafka):
    kafka.send('c')
    kafka.of_group = 3
    read(kafka, 'd')
    assert (effects(), sql(CAUSES)) == (['a', 'b', 'd'], [])


def test_idle_member_runs_no_transaction_for_its_positions(kafka):
    with (
        patch.object(InboxSteps, 'step_chore', autospec=True, side_effect=InboxSteps.step_chore) as chores,
        patch.object(InboxSteps, 'step_requeued', autospec=True, side_effect=InboxSteps.step_requeued) as letters,
    ):
        run(kafka, [lambda: letters.call_count >= 3])
    assert chores.call_count == 1  # the start
