"""One order, with its customer, Stripe and the passing of time.  It takes steps, and notes what goes wrong."""

import hashlib
import hmac
import json
import time
import traceback
import uuid
from collections import Counter

import database
from database import column, sql
from mock_stripe import CONFIRMABLE, DAY, FAILED_REFUND, STATUS_OF, Stripe
from process import Crash, Process
from steps import HOURS, PAST_LEASE, PAST_WINDOW, Step

PRICE = 4990
WEBHOOK_SECRET = 'whsec_mock'
REFUND_WINDOW = 7 * DAY
CHARGED = ('succeeded', 'refunded', 'refund_failed', 'refund_unknown')


class ShopError(Exception):
    """An error that the shop may pass on to its caller: one of Stripe, or a conflict in the database."""


def signed(event, secret=WEBHOOK_SECRET):
    """The body and the signature of a webhook."""
    body, now = json.dumps(event), int(time.time())
    return body, f't={now},v1={hmac.new(secret.encode(), f"{now}.{body}".encode(), hashlib.sha256).hexdigest()}'


def pick(items, step):
    return items[step.pick % len(items)] if items else None


class World:
    def __init__(self, shop):
        self.shop = shop
        self.stripe = Stripe()
        self.order = str(uuid.uuid4())
        self.purchases = []  # key, amount and payment method
        self.in_browser = []  # the intents whose secret the customer has
        self.told = {}  # the state in the last answer about each payment
        self.has_dropped_refund_webhook = False
        self.answers, self.requests, self.story = [], [], []
        self.wrong = set()
        self.counts = Counter()
        database.reset(self.order)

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
        except ShopError as error:
            process.say(f'raises {error}')
        except Exception as error:
            process.say(traceback.format_exc())
            self.wrong.add(f'an unexpected {type(error).__name__}')

    def is_cancelled(self):
        return column('SELECT state FROM orders') == ['cancelled']

    # The customer

    def pay(self, step, process):
        """With a new key, as after a reload."""
        number, kind = len(self.purchases), step.argument
        spent = kind == 'spent' and pick(self.stripe.spent, step)
        method = spent or f'pm_{kind if kind in STATUS_OF else "good"}_{number}'
        self.purchases.append((f'key-{number}', 0 if kind == 'amount 0' else PRICE, method))
        answer = self.check_out(self.purchases[-1], process)

        is_unanswered = answer.get('code') == 'operation_in_progress'
        if is_unanswered and step.is_untroubled:
            self.wrong.add('a 503, although nothing has failed')
        if is_unanswered and step == Step('pay', kind, step.pick, {1: '500 done'}) and self.stripe.charges():
            self.wrong.add('a 503 for a charge, after a stored 500')
        is_paid = any(intent['status'] in ('succeeded', 'processing') for intent in self.stripe.intents.values())
        if kind == 'good' and step.is_untroubled and process.depth == 0 and not is_paid and not self.is_cancelled():
            self.wrong.add('a good card could not pay the order')

    def retry(self, step, process):
        if purchase := pick(self.purchases, step):
            waiting = [intent for intent in self.in_browser if intent['status'] == 'requires_action']
            is_known = sql('SELECT 1 FROM idem.idempotency WHERE idempotency_key = %s', purchase[0])
            answer = self.check_out(purchase, process)
            is_cut_off = any(intent['status'] == 'canceled' for intent in waiting)
            if is_known and answer.get('state') == 'requires_action' and is_cut_off and not step.inside:
                self.wrong.add('a mere retry has cancelled 3-D Secure')

    def check_out(self, purchase, process):
        key, amount, method = purchase
        status, answer = self.shop.checkout(key, json.dumps([self.order, method]), self.order, amount, method)
        self.answers.append(f'{status} {answer.get("code") or answer["state"]}')
        process.say(f'{key} gets {self.answers[-1]}')
        if 'payment' in answer:
            self.told[answer['payment']] = answer['state']
        if answer.get('state') == 'requires_action' and (secret := self.shop.client_secret(answer['payment'])):
            self.in_browser.append(self.stripe.intents[secret.removesuffix('_secret')])
        return answer

    def approve(self, step, process):
        self.move(self.undecided_intents(), 'succeeded', step, process)

    def fail(self, step, process):
        self.move(self.undecided_intents(), 'requires_payment_method', step, process)

    def confirm_again(self, step, process):
        """The browser tries another card on an intent whose secret it has."""
        self.move([intent for intent in self.in_browser if intent['status'] in CONFIRMABLE], 'succeeded', step, process)

    def undecided_intents(self):
        return [
            intent
            for intent in self.stripe.intents.values()
            if intent['status'] == 'processing' or (intent['status'] == 'requires_action' and intent in self.in_browser)
        ]

    def move(self, intents, status, step, process):
        if intent := pick(intents, step):
            process.say(f'{intent["id"]}: {status}')
            self.stripe.move(intent, status)

    def cancel(self, step, process):
        self.shop.cancel_order(self.order)

    def cancel_elsewhere(self, step, process):
        sql("UPDATE orders SET state = 'cancelled'")

    # The shop's workers

    def recover(self, step, process):
        self.shop.make_calls('payment')

    def reconcile(self, step, process):
        self.shop.ask_about_payments()

    def send_refunds(self, step, process):
        self.shop.make_calls('refund')

    def sweep(self, step, process):
        self.shop.close_abandoned()

    # Stripe, the bank and time

    def webhook(self, step, process):
        queue = self.stripe.webhooks
        event = pick([event for event in queue if not event['type'].endswith('requires_action')] or queue, step)
        if not event:
            return
        subject = event['data']['object']
        process.say(f'{event["type"]} {subject["id"]}')
        if step.argument == 'dropped':
            self.has_dropped_refund_webhook |= event['type'] == 'refund.failed'
        else:
            self.shop.receive(*signed(event))  # if it raises, Stripe delivers the event again
            if event['type'] == 'payment_intent.succeeded':
                states = column('SELECT state FROM payment WHERE call_key = %s', subject['metadata']['call_key'])
                if not set(states) <= set(CHARGED):
                    self.wrong.add('a webhook of success was taken, and the row is not paid')
        if step.argument != 'repeated' and event in queue:
            queue.remove(event)

    def drop_webhooks(self, step, process):
        while self.stripe.webhooks:
            self.webhook(Step('webhook', 'dropped'), process)

    def return_refund(self, step, process):
        if refund := pick([refund for refund in self.stripe.refunds if refund['status'] != 'failed'], step):
            self.stripe.fail_refund(refund)

    def refund_by_hand(self, step, process):
        self.stripe.refund(self.stripe.charges()[-1]['id'])

    def arrive(self, step, process):
        if delayed := pick(self.stripe.delayed, step):
            self.stripe.delayed.remove(delayed)
            delayed[1]()

    def wait(self, step, process):
        self.stripe.wait(step.argument)
        database.age(step.argument)

    def fail_over(self, step, process):
        """An asynchronous standby has nothing of the last request."""
        key = self.purchases[-1][0]
        [lost] = column('DELETE FROM idem.idempotency WHERE idempotency_key = %s RETURNING resource_id', key)
        sql('DELETE FROM payment WHERE payment_id = %s', lost)

    # The end

    def live_through(self, steps):
        """Takes the steps, lets everything come to rest, and compares the shop's rows with Stripe's ledger."""
        for step in steps:
            self.run(step)
        self.say(0, '-- the faults stop')
        for seconds in PAST_LEASE, HOURS, DAY + 3600, 2 * PAST_WINDOW:
            self.calm_down(seconds)
        self.check_money()
        self.check_rows()

    def calm_down(self, seconds):
        self.run(Step('wait', seconds))
        for intent in self.stripe.intents.values():
            if intent['status'] == 'processing':
                self.stripe.move(intent, 'succeeded' if len(self.purchases) % 2 else 'requires_payment_method')
        for n in range(len(self.stripe.webhooks)):
            self.run(Step('webhook', 'once', pick=7 * n + len(self.purchases)))
        self.run(Step('sweep'))
        if sql("SELECT 1 FROM idem.idempotency WHERE state <> 'COMPLETED'"):
            for action in 'recover', 'reconcile', 'send_refunds':
                self.run(Step(action))

    def check_money(self):
        charges, states = self.stripe.charges(), self.payment_states()
        kept = [charge for charge in charges if not self.stripe.is_refunded(charge['id'])]
        is_reported = bool({'refund_failed', 'refund_unknown'} & set(states)) or self.has_dropped_refund_webhook
        call_keys = column('SELECT call_key FROM payment')
        is_cancelled = self.is_cancelled()
        findings = {
            'two charges': len(charges) > 1,
            'a charge has the wrong amount': any((c['amount'], c['currency']) != (PRICE, 'eur') for c in charges),
            'a charge has no row': any(charge['metadata']['call_key'] not in call_keys for charge in charges),
            'a cancelled order keeps money, and nobody knows': is_cancelled and kept and not is_reported,
            'an order that stands was refunded': not is_cancelled and self.stripe.refunds,
        }
        self.wrong.update(finding for finding, holds in findings.items() if holds)
        self.say(0, f'END: {len(charges)} charged, {len(kept)} kept, cancelled {is_cancelled}, rows {states}')

    def check_rows(self):
        for payment, call_key, state in sql('SELECT payment_id::text, call_key, state FROM payment'):
            true_states = self.true_states(call_key)
            events = self.events_of(payment)
            findings = {
                f'a row says {state}, and the ledger {" or ".join(true_states)}': state not in true_states,
                'the last event differs from the row': events[-1:] != [state],
                'an event was emitted twice': len(events) != len(set(events)),
                'the client got a 402, and was charged': self.told.get(payment) == 'declined' and state in CHARGED,
            }
            self.wrong.update(finding for finding, holds in findings.items() if holds)
        for operation, state in sql("SELECT operation, state FROM idem.idempotency WHERE state <> 'COMPLETED'"):
            if (operation, state) != ('refund', 'UNKNOWN') or self.stripe.now < REFUND_WINDOW:
                self.wrong.add(f'a {operation} stays {state}')

    def true_states(self, call_key):
        """What the row of a call key may say at the end."""
        intents = self.stripe.intents_of(call_key)
        charge = next((intent for intent in intents if intent['status'] == 'succeeded'), None)
        if not charge:
            return ['declined']
        has_failed = any(refund['status'] in FAILED_REFUND for refund in self.stripe.refunds_of(charge['id']))
        possible = {
            'succeeded': not self.stripe.refunds_of(charge['id']),
            'refunded': self.stripe.is_refunded(charge['id']) or self.has_dropped_refund_webhook,
            'refund_failed': has_failed,
            'refund_unknown': self.stripe.now >= REFUND_WINDOW,
        }
        return [state for state, holds in possible.items() if holds]

    def payment_states(self):
        return column('SELECT state FROM payment ORDER BY created_at')

    def events_of(self, payment):
        return column(
            "SELECT payload ->> 'state' FROM idem.outbox"
            " WHERE topic = 'payments' AND partition_key = %s AND payload ->> 'order' = %s ORDER BY seq",
            payment,
            self.order,
        )

    def pay_at_last(self):
        """Whatever has happened, an order that is neither paid nor cancelled can be paid."""
        if not self.is_cancelled() and not self.stripe.charges():
            self.run(Step('pay', 'good'))
