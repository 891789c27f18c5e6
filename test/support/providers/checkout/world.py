"""One order, with its customer, the shop's staff, Stripe and the passing of time.  It takes the steps of steps.py."""

import hashlib
import hmac
import json
import time
import traceback
import uuid
from collections import Counter
from datetime import date

import books
import database
import psycopg
from backup import Backup
from database import column, sql
from ledger import CONFIRMABLE, DAY, DECLINE, NOT_AUTHENTICATED, STATUS_OF
from mock_stripe import Stripe
from process import Crash, Process
from steps import HOURS, PAST_LEASE, PAST_WINDOW, PRICE, Step

WEBHOOK_SECRET = 'whsec_mock'
PERIOD = date(2027, 3, 1)


class ShopError(Exception):
    """An error that the shop may pass on to its caller: one of Stripe, or a conflict in the database."""


class Refusal(Exception):
    """The recipe's NotPayable or NotRefundable, with its code."""


def signed(event, secret=WEBHOOK_SECRET, age=0):
    """The body and the signature of a webhook."""
    body, now = json.dumps(event), int(time.time()) - age
    return body, f't={now},v1={hmac.new(secret.encode(), f"{now}.{body}".encode(), hashlib.sha256).hexdigest()}'


def pick(items, step):
    return items[step.pick % len(items)] if items else None


class World:
    def __init__(self, shop):
        self.shop = shop
        self.stripe = Stripe()
        self.order = str(uuid.uuid4())
        self.purchases = []  # key, amount, payment method and Stripe's customer
        self.in_browser = []  # the intents whose secret the customer has
        self.told = {}  # the status and the body of the last answer about each payment
        self.saved_card, self.plan_price = None, PRICE  # if the order is a renewal
        self.parts = {}  # the amount that refund_part was asked for under each key
        self.accepted_parts = set()
        self.paid_outside = {}  # for each refund that a person has closed
        self.closings = []  # the key and the amount of each call of close_refund
        self.backup = None
        self.causes = set()  # the reasons for a decline that the steps have given, and whether there was a restore
        self.answers, self.requests, self.story = [], [], []
        self.wrong = set()
        self.counts = Counter()
        database.reset(self.order, PRICE)

    def say(self, depth, text):
        self.story.append('  ' * depth + text)

    def run(self, step, depth=0):
        process = Process(self, step, depth)
        self.say(depth, str(step))
        try:
            with self.shop.running_as(process):
                getattr(self, step.action)(step, process)
        except Crash:
            return
        except Refusal as refusal:
            self.answers.append(str(refusal))
            process.say(f'is refused: {refusal}')
        except ShopError as error:
            process.say(f'raises {error}')
        except Exception as error:
            process.say(traceback.format_exc())
            self.wrong.add(f'an unexpected {type(error).__name__}')

    def take(self, *steps):
        for step in steps:
            self.run(step)

    def in_background(self):
        """For requests that belong to no step."""
        return self.shop.running_as(Process(self, Step('background'), 0))

    def is_cancelled(self):
        return column('SELECT state FROM orders') == ['cancelled']

    def payment_states(self):
        return column("SELECT concat_ws(' ', state, reason) FROM payment ORDER BY state <> 'declined', created_at")

    def owed(self):
        return dict(sql('SELECT key, owed FROM refund_for_a_person ORDER BY key'))

    # The customer

    def pay(self, step, process):
        """With a new key, as after a reload.  A "stale" card pays a price that changes after the customer saw it."""
        number, kind = len(self.purchases), step.argument
        spent = kind == 'spent' and pick(self.stripe.spent, step)
        method = spent or f'pm_{kind if kind in STATUS_OF else "good"}_{number}'
        [price] = column('SELECT amount FROM orders')
        if kind == 'stale':
            self.reprice(Step('reprice', 'amount'), process)
        if self.purchases or self.saved_card:
            self.causes.add('replaced')
        self.purchases.append((f'key-{number}', price, method, 'cus_1' if kind == 'saved' else ''))
        is_untroubled = step.is_untroubled and not self.stripe.is_down() and not self.stripe.locks
        answer = self.check_out(self.purchases[-1], process)

        is_unanswered = answer.get('code') == 'operation_in_progress'
        if is_unanswered and is_untroubled:
            self.wrong.add('a 503, although nothing has failed')
        is_paid = any(intent['status'] in ('succeeded', 'processing') for intent in self.stripe.intents.values())
        if kind == 'good' and is_untroubled and process.depth == 0 and not is_paid and not self.is_cancelled():
            self.wrong.add('a good card could not pay the order')

    def retry(self, step, process):
        if purchase := pick(self.purchases, step):
            waiting = [intent for intent in self.in_browser if intent['status'] == 'requires_action']
            is_known = sql('SELECT 1 FROM idem.idempotency WHERE idempotency_key = %s', purchase[0])
            if not is_known:
                self.causes.add('replaced')
            answer = self.check_out(purchase, process)
            is_cut_off = any(intent['status'] == 'canceled' for intent in waiting)
            if is_known and answer.get('state') == 'requires_action' and is_cut_off and not step.inside:
                self.wrong.add('a mere retry has cancelled 3-D Secure')

    def check_out(self, purchase, process):
        key, amount, method, customer = purchase
        status, answer = self.shop.checkout(key, json.dumps([self.order, method]), self.order, amount, method, customer)
        self.answers.append(f'{status} {answer.get("code") or answer["reason"] or answer["state"]}')
        process.say(f'{key} gets {self.answers[-1]}')
        if 'payment' in answer:
            self.told[answer['payment']] = status, answer
        if answer.get('state') == 'requires_action' and (secret := self.shop.client_secret(answer['payment'])):
            self.in_browser.append(self.stripe.intents[secret.removesuffix('_secret')])
        return answer

    def approve(self, step, process):
        if intent := pick(self.undecided_intents(), step):
            self.stripe.move(intent, 'succeeded')

    def fail(self, step, process):
        if intent := pick(self.undecided_intents(), step):
            self.stripe.fail(intent, DECLINE if intent['status'] == 'processing' else NOT_AUTHENTICATED)

    def confirm_again(self, step, process):
        """The browser tries another card on an intent whose secret it has."""
        if intent := pick([intent for intent in self.in_browser if intent['status'] in CONFIRMABLE], step):
            self.stripe.move(intent, 'succeeded')

    def undecided_intents(self):
        return [
            intent
            for intent in self.stripe.intents.values()
            if intent['status'] == 'processing' or (intent['status'] == 'requires_action' and intent in self.in_browser)
        ]

    # The shop

    def cancel(self, step, process):
        self.shop.cancel_order(self.order)

    def cancel_elsewhere(self, step, process):
        sql("UPDATE orders SET state = 'cancelled'")

    def reprice(self, step, process):
        """It does not ask whether the order has a payment."""
        change = "currency = currency || 'x'" if step.argument == 'currency' else 'amount = amount + 1000'
        errors = psycopg.errors
        try:
            with psycopg.connect(options='-c lock_timeout=50ms') as db:
                db.execute(f'UPDATE orders SET {change}')
        except errors.ForeignKeyViolation, errors.LockNotAvailable, errors.SerializationFailure:
            process.say('the price stays')
            self.counts['prices kept'] += 1

    def stop_payment(self, step, process):
        self.causes.add('replaced')
        self.shop.stop_payment(self.order)

    def subscribe(self, step, process):
        """The order becomes the renewal of a subscription."""
        sql('DELETE FROM orders')
        self.saved_card = f'pm_{step.argument}_saved'
        if step.argument != 'detached':
            self.stripe.saved[self.saved_card] = 'cus_1'
        self.counts['renewals'] += 1
        self.renew(step, process)

    def renew(self, step, process):
        """The billing job, which may run any number of times."""
        if self.saved_card:
            self.order = str(self.shop.renew(42, 'sub-1', PERIOD, self.plan_price, 'eur', 'cus_1', self.saved_card))

    def raise_plan_price(self, step, process):
        self.plan_price += 1000

    def retry_renewal(self, step, process):
        if self.saved_card:
            self.stripe.saved['pm_good_new'] = 'cus_1'
            self.shop.retry_renewal(self.order, f'day-{step.pick % 2}', 'cus_1', 'pm_good_new')

    def refund_part(self, step, process):
        """The argument is an amount under a new key, or says how an earlier key is used."""
        is_new = isinstance(step.argument, int) or not self.parts
        key = f'k{len(self.parts)}' if is_new else pick(list(self.parts), step)
        amount = self.parts.setdefault(key, step.argument if isinstance(step.argument, int) else 1500)
        is_other = step.argument == 'other amount' and key in self.accepted_parts
        self.shop.refund_part(self.order, key, amount + is_other)
        self.accepted_parts.add(key)
        if is_other:
            self.wrong.add('a key was accepted with another amount')

    def recover(self, step, process):
        self.shop.make_calls('payment')

    def send_renewals(self, step, process):
        self.shop.make_calls('renewal')

    def send_refunds(self, step, process):
        self.shop.make_calls('refund')

    def reconcile(self, step, process):
        for operation in 'payment', 'renewal', 'refund':
            self.shop.ask_about(operation)

    def sweep(self, step, process):
        self.shop.close_abandoned()

    # The staff

    def hand_refund(self, step, process):
        """In the Dashboard.  Together with what they have paid outside, staff don't give more than the charge."""
        outside = sum(self.paid_outside.values())
        if (charge := pick(self.stripe.charges(), step)) and not (outside and (process.depth or self.stripe.delayed)):
            rest = charge['amount'] - self.stripe.refunded(charge['id']) - outside
            if rest > 0:
                status, _ = self.stripe.refund(charge['id'], min(rest, 1000) if step.argument == 'part' else rest)
                self.counts['refunds by hand'] += status == 200

    def edit_refunds(self, step, process):
        for refund in self.stripe.refunds:
            refund['metadata'] = {}

    def hand_cancel(self, step, process):
        intents = [each for each in self.stripe.intents.values() if each['id'] not in self.stripe.locks]
        if intent := pick([each for each in intents if each['status'] in CONFIRMABLE], step):
            self.causes.add('cancelled_at_stripe')
            self.stripe.move(intent, 'canceled')

    def close_refund(self, step, process):
        """As the README says, the person does not pay while a request may still be on its way."""
        if case := pick(list(self.owed().items()), step):
            key, owed = case
            amount = owed if step.argument == 'pays' and not self.stripe.delayed else 0
            self.shop.close_refund(self.order, key, amount)
            process.say(f'{key} is closed, with {amount} paid outside')
            self.paid_outside[key] = self.paid_outside.get(key, 0) + amount
            self.closings.append((key, amount))
            self.counts['refunds closed'] += 1
            [charge] = self.stripe.charges()
            gone = self.stripe.refunded(charge['id']) + self.stripe.disputed(charge['id'])
            if amount and gone + sum(self.paid_outside.values()) > charge['amount']:
                self.wrong.add('a person has paid what had gone back already')

    def back_up(self, step, process):
        self.backup = self.backup or Backup(self)

    def restore(self, step, process):
        if self.backup and not process.depth:
            backup, self.backup = self.backup, None
            self.causes.add('restore')
            self.counts['restores'] += 1
            backup.restore(step.argument)

    # Stripe, the bank and time

    def webhook(self, step, process):
        queue = self.stripe.webhooks
        event = pick([event for event in queue if not event['type'].endswith('requires_action')] or queue, step)
        if not event:
            return
        subject = event['data']['object']
        process.say(f'{event["type"]} {subject["id"]}')
        if step.argument != 'dropped':
            self.shop.receive(*signed(event))  # if it raises, Stripe delivers the event again
            if event['type'] == 'payment_intent.succeeded':
                states = column('SELECT state FROM payment WHERE call_key = %s', subject['metadata']['call_key'])
                if not set(states) <= set(books.CHARGED):
                    self.wrong.add('a webhook of success was taken, and the row is not paid')
        if step.argument != 'repeated' and event in queue:
            queue.remove(event)

    def deliver_webhooks(self, step, process):
        for n in range(len(self.stripe.webhooks)):
            self.run(Step('webhook', 'once', pick=7 * n + len(self.purchases)), process.depth)

    def drop_webhooks(self, step, process):
        self.stripe.webhooks.clear()

    def undo_refund(self, step, process):
        if refund := pick(self.stripe.standing_refunds(), step):
            process.say(f'{refund["id"]} of {refund["amount"]}')
            self.stripe.undo_refund(refund, step.argument)

    def dispute(self, step, process):
        if (charge := pick(self.stripe.charges(), step)) and not self.stripe.disputed(charge['id']):
            self.stripe.dispute(charge, step.argument)
            self.counts['disputes'] += 1

    def end_dispute(self, step, process):
        if dispute := pick(self.stripe.disputes, step):
            self.stripe.decide(dispute, step.argument)

    def outage(self, step, process):
        self.stripe.outage = self.stripe.now + step.argument, pick(['401', '503'], step)

    def arrive(self, step, process):
        if delayed := pick(self.stripe.delayed, step):
            self.stripe.delayed.remove(delayed)
            delayed[1]()

    def wait(self, step, process):
        self.stripe.wait(step.argument)
        database.age(step.argument)

    def fail_over(self, step, process):
        """An asynchronous standby has nothing of the last request, or of the renewal."""
        [lost] = column('SELECT payment_id FROM payment ORDER BY created_at DESC LIMIT 1')
        sql('DELETE FROM idem.idempotency WHERE resource_id = %s', lost)
        sql('DELETE FROM idem.outbox WHERE partition_key = %s', str(lost))
        sql('DELETE FROM payment WHERE payment_id = %s', lost)
        sql('DELETE FROM orders WHERE subscription IS NOT NULL')

    # The end

    def live_through(self, steps):
        """Takes the steps, lets everything come to rest, and compares the shop's rows with Stripe's ledger."""
        self.take(*steps)
        self.say(0, '-- the faults stop')
        self.stripe.outage = 0, None
        for seconds in PAST_LEASE, HOURS, DAY + 3600, 2 * PAST_WINDOW, HOURS:
            self.calm_down(seconds)
        books.check(self)

    def calm_down(self, seconds):
        self.run(Step('wait', seconds))
        if any(intent['status'] == 'processing' for intent in self.stripe.intents.values()):
            self.run(Step('approve' if len(self.purchases) % 2 else 'fail'))
        self.run(Step('deliver_webhooks'))
        self.run(Step('sweep'))
        if sql("SELECT 1 FROM idem.idempotency WHERE state <> 'COMPLETED'"):
            for action in 'recover', 'send_renewals', 'send_refunds', 'reconcile':
                self.run(Step(action))

    def go_on(self):
        """Whatever has happened, an open order can be paid, and a person can close each refund that is owed."""
        if not self.is_cancelled() and not self.stripe.charges():
            self.run(Step('pay', 'good'))
        for _ in self.owed():
            self.run(Step('close_refund', 'drops' if column('SELECT sum(disputed) FROM payment')[0] else 'pays'))
        if self.owed():
            self.wrong.add('a person could not close a refund')
        books.check_total(self)
