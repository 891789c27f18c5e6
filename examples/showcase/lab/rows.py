"""What the tables and the topic hold of one customer."""

import uuid

from run import event_id

NAMED_EVENTS = uuid.UUID('611a84fb-79f6-4f5d-b435-9aa34e877022')  # where inbox_apply has names


def inbox_id(ce_id):
    """The inbox keeps UUIDs.  An id that is a name stands for one."""
    try:
        return uuid.UUID(ce_id)
    except ValueError:
        return uuid.uuid5(NAMED_EVENTS, ce_id)


def rows_of(lab, customer):
    """Tables as {name, about, columns, rows}, in the order of the hops."""
    run = lab.runs[int(customer.rpartition('-')[2])]
    records = [record for record in lab.topic.records(run.since) if record.key() == customer.encode()]
    return [
        table(lab, 'shop', 'orders', "the shop's orders",
              "SELECT order_id, item, to_char(placed_at, 'HH24:MI:SS.MS') AS placed_at FROM orders "
              'WHERE customer = %s ORDER BY orders.placed_at', customer),
        table(lab, 'shop', 'idem.idempotency', 'one row for each key of the app, with the answer it got',
              'SELECT idempotency_key, state, response_status AS status, '
              "convert_from(response_body, 'UTF8') AS body FROM idem.idempotency "
              'WHERE principal_id = %s', customer),
        table(lab, 'shop', 'idem.outbox', 'events, written in the transaction of the order',
              'SELECT event_id, payload::text, published_at IS NOT NULL AS published FROM idem.outbox '
              'WHERE partition_key = %s ORDER BY seq', customer),
        {'name': 'topic shop.orders', 'about': 'what Kafka keeps, and the wallet reads',
         'columns': ['partition', 'offset', 'ce_id', 'value'],
         'rows': [[record.partition(), record.offset(), event_id(record), record.value().decode()] for record in records]},
        table(lab, 'wallet', 'idem.inbox', 'events that the wallet has applied',
              "SELECT event_id, to_char(applied_at, 'HH24:MI:SS.MS') AS applied_at FROM idem.inbox "
              'WHERE event_id = ANY (%s)', [inbox_id(event_id(record)) for record in records]),
        table(lab, 'wallet', 'cashback', 'orders that have had their cashback',
              'SELECT order_id FROM cashback WHERE customer = %s', customer),
        table(lab, 'wallet', 'wallet', 'the money',
              'SELECT customer, rupees FROM wallet WHERE customer = %s', customer),
    ]


def table(lab, database, name, about, query, parameter):
    with lab.cluster.connect(database) as db:
        cursor = db.execute(query, [parameter])
        return {'name': name, 'about': about, 'columns': [column.name for column in cursor.description],
                'rows': [[value if isinstance(value, (int, bool)) else str(value) for value in row]
                         for row in cursor]}
