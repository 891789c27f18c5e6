"""A backup of a world's tables, and the recovery that the recipe's README describes.  The outbox stands for Kafka."""

import runpy

import database
from database import RECIPE, column, sql
from steps import PAST_WINDOW, Step

TABLES = ('orders', 'payment', 'refund', 'stripe_events', 'idem.idempotency')
LOST_CALLS = runpy.run_path(RECIPE.parents[1] / 'lost-calls')

# Steps 13 and 14 of the recovery, with the key named as generated.
DELETE_REPEATS = """
DELETE FROM idem.outbox AS waiting WHERE seq > %s AND EXISTS (
    SELECT FROM idem.outbox WHERE seq <= %s AND (event_type, payload) = (waiting.event_type, waiting.payload))"""


class Backup:
    def __init__(self, world):
        self.world, self.time = world, world.stripe.now
        self.rows = {table: column(f'SELECT json_agg(each)::text FROM {table} AS each')[0] for table in TABLES}
        self.accepted_parts, self.closings = set(world.accepted_parts), len(world.closings)

    def load(self):
        with database.session().transaction():
            sql('SET LOCAL session_replication_role = replica')
            for table, rows in self.rows.items():
                names = ', '.join(database.stored_columns(table))
                sql(f'DELETE FROM {table}')
                sql(
                    f'INSERT INTO {table} ({names}) OVERRIDING SYSTEM VALUE'
                    f' SELECT {names} FROM json_populate_recordset(NULL::{table}, %s::text::json)',
                    rows,
                )
            sql('DELETE FROM orders WHERE order_id <> %s', self.world.order)  # the backup is older than `subscribe`
        database.age(self.world.stripe.now - self.time)

    def restore(self, downtime):
        world = self.world
        world.stripe.outage = 0, None
        was_cancelled = world.is_cancelled()
        [last_event] = column('SELECT coalesce(max(seq), 0) FROM idem.outbox')
        self.load()
        world.run(Step('wait', downtime), 1)
        sql("SELECT idem_pause(reason => 'restored from a backup')")
        try:
            world.run(Step('renew'), 1)
            if was_cancelled and downtime > PAST_WINDOW:  # step 7 may or may not put this back
                world.run(Step('cancel_elsewhere'), 1)
            world.run(Step('sweep'), 1)  # as by a worker that shares a process with a consumer
            self.ask_about_open_calls()
            world.shop.reconcile_after_restore('lost-payments')
            self.repeat_lost_calls(was_cancelled)
            self.ask_about_open_calls()
            sql(DELETE_REPEATS, last_event, last_event)
        finally:
            sql('SELECT idem_resume()')

    def repeat_lost_calls(self, was_cancelled):
        world = self.world
        for key in sorted(world.accepted_parts - self.accepted_parts):
            world.accepted_parts.remove(key)
            world.run(Step('refund_part', 'again', pick=list(world.parts).index(key)), 1)
            if key not in world.accepted_parts:
                for rest in column('SELECT rest FROM refundable WHERE rest > 0'):
                    world.run(Step('refund_part', rest), 1)
        if was_cancelled:
            world.run(Step('cancel'), 1)
        for key, amount in world.closings[self.closings :]:
            world.shop.close_refund_again(world.order, key, amount)

    def ask_about_open_calls(self):
        """One round of lost-calls."""
        query, db = LOST_CALLS['query'], database.session()
        for call in query(db, LOST_CALLS['TO_MARK_UNKNOWN']):
            db.execute(LOST_CALLS['MARK_UNKNOWN'], call)
        for operation, _ in query(db, LOST_CALLS['TO_ASK']):
            [asked_at] = column('SELECT now()')
            self.world.shop.reconcile_after_restore(operation)
            query(db, LOST_CALLS['RETRY'], operation=operation, asked_at=asked_at)
