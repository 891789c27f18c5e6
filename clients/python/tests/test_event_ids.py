"""The manual's event_id functions: for derived records, with a prefix, and for an inbox that is already in use."""

import json

import idem
import psycopg
import pytest
from consumers import effect, effects
from listings import run_listing
from support import DATABASE, empty_tables, sql  # noqa: F401

PAGE = 'docs/interoperability.md'
LINES = 'shop.order-lines'
CAUSES = 'SELECT cause FROM idem.open_letters'


def derived_id():
    return run_listing(PAGE, 'Stream processors').event_id


def prefixed_id():
    return run_listing(PAGE, 'Events without `ce_id`').event_id


def switch_to(event_id):
    return run_listing(PAGE, 'Switch to new ids', event_id=event_id)


def handle(messages, event_id=None):
    idem.Inbox('c', DATABASE.connect, effect, event_id=event_id, max_attempts=1).handle_batch(messages)


def record(topic, partition, offset, value, **headers):
    return idem.Message(topic, partition, offset, headers.get('ce_id'), None, json.dumps(value).encode(), headers)


def ce_id(order):
    return f'00000000-0000-4000-8000-{order:012}'


def split(order, partition=0, offset=0):
    """An order's three lines, each with the order's ce_id, as Kafka Streams writes them."""
    return [record(LINES, partition, offset + n, {'order': order, 'line': n}, ce_id=ce_id(order)) for n in range(3)]


def values(messages):
    return [message.value.decode() for message in messages]


def test_a_copied_id_loses_lines():
    lines = split(1)
    handle(lines)
    assert (effects(), sql(CAUSES)) == (values(lines[:1]), [])


def test_each_line_is_applied_once():
    lines = [line for order in range(1, 11) for line in split(order, offset=3 * order)]
    handle(lines + lines + split(1, offset=100), derived_id())
    assert (effects(), sql(CAUSES)) == (values(lines), [])


def test_the_order_keeps_its_id_beside_its_lines():
    order = record('shop.orders', 0, 0, {'order': 1}, ce_id=ce_id(1))
    handle([order])
    handle([order, *split(1)], derived_id())
    assert (effects(), sql(CAUSES)) == (values([order, *split(1)]), [])


@pytest.mark.parametrize(
    ('value', 'headers'), [({'line': 1}, {}), ({}, {'ce_id': ce_id(1)}), ({'line': None}, {'ce_id': ce_id(1)})]
)
def test_lines_without_an_id_or_a_number_become_dead_letters(value, headers):
    handle([record(LINES, 0, offset, value, **headers) for offset in range(2)], derived_id())
    assert (effects(), len(sql(CAUSES))) == ([], 2)


def from_masstransit(offset):
    """The id has the process, which is 1 in a container, then the host and the time.  It reads as one of 2004."""
    return record('t', 0, offset, offset, MessageId=f'01000000-1a2b-7c3d-9f00-08df1e{offset:06x}')


def after_a_sweep(event_id):
    """Returns the effects and the dead letters' causes, after a new message whose id lies between two expired ones."""
    handle([from_masstransit(1), from_masstransit(3)], event_id)
    sql("UPDATE idem.inbox SET applied_at = now() - interval '20 days'")
    with psycopg.connect(autocommit=True) as db:
        db.execute('CALL idem_sweep()')
    assert sql('SELECT event_id FROM idem.inbox') == []
    handle([from_masstransit(2)] * 2, event_id)
    return effects(), sql(CAUSES)


def test_a_new_id_of_masstransit_can_be_too_old():
    assert after_a_sweep(lambda message: message.header('MessageId')) == (['1', '3'], [('ID006',)])


def test_a_prefix_makes_it_new():
    assert after_a_sweep(prefixed_id()) == (['1', '3', '2'], [])


def test_a_prefix_is_no_id_by_itself():
    handle([record('t', 0, offset, offset) for offset in range(2)], prefixed_id())
    assert (effects(), len(sql(CAUSES))) == ([], 2)


def test_a_rewind_past_the_switch_applies_nothing_twice():
    switch = switch_to(derived_id())
    first = [switch.FIRST_OFFSETS[LINES, partition] for partition in range(2)]
    before = split(1, 0, first[0] - 3) + split(2, 1, first[1] - 3)
    after = split(3, 0, first[0]) + split(4, 1, first[1]) + split(5, partition=2)
    applied = values([before[0], before[3], *after])

    handle(before)
    handle(after + after, switch.switched_event_id)
    assert (effects(), sql(CAUSES)) == (applied, [])

    handle(before + after, switch.switched_event_id)
    assert (effects(), len(sql(CAUSES))) == (applied, len(before))

    sql("SELECT inbox_discard(consumer, event_id, reason => 'before the switch') FROM idem.open_letters")
    assert (effects(), sql(CAUSES)) == (applied, [])


def test_an_earlier_event_that_is_sent_after_the_switch_is_applied_again():
    switch = switch_to(derived_id())
    first = switch.FIRST_OFFSETS[LINES, 0]
    handle(split(1, offset=first - 3))
    handle(split(1, offset=first), switch.switched_event_id)
    assert effects() == values(split(1)[:1] + split(1))
