"""What follows the last fault."""

import re

import psycopg
from confluent_kafka import Consumer, KafkaException, TopicPartition
from pace import wait_until
from stack import Stack


def drain(stack: Stack) -> None:
    """Ends the load.  The rest has to finish without help."""
    def wait_for_none(rows: str) -> None:
        wait_until(f'there is no {rows}', lambda: stack.query(f'SELECT NOT EXISTS (SELECT FROM {rows})'),
                   psycopg.OperationalError)

    for part in stack.parts.values():
        part.require_running()
    for name in ('customers', 'service', 'writer'):
        stack.parts[name].stop()
    stack.wait_for_database()
    wait_for_none("payment WHERE state <> 'SETTLED'")
    wait_for_none('idem.outbox WHERE published_at IS NULL')
    group = Consumer({'bootstrap.servers': stack.bootstrap['direct'], 'group.id': 'seats', 'enable.auto.commit': False})
    topic = TopicPartition('payments', 0)
    wait_until('the consumer has read everything',
               lambda: group.committed([topic], 5)[0].offset == group.get_watermark_offsets(topic, 5)[1],
               KafkaException)
    group.close()
    wait_for_none("idem.dead_letter WHERE state <> 'applied'")


def offset_warnings(stack: Stack) -> list[str]:
    """Kafka loses nothing in these tests, so each would be a false alarm."""
    return [line for log in stack.folder.glob('*.log')
            for line in re.findall('the offsets of topic .* went back.*', log.read_text(errors='replace'))]
