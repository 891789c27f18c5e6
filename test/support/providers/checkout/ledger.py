"""What the mock of Stripe has: intents, refunds, disputes and events, with the rules by which they change.

The recipe's README says which of these rules Stripe documents.  A payment method is named pm_KIND_N, and its kind
decides what a confirmation does: see STATUS_OF.
"""

import copy
import time

DAY = 86_400
CONFIRMABLE = ('requires_payment_method', 'requires_confirmation', 'requires_action')
STATUS_OF = {
    'good': 'succeeded',
    'declined': 'requires_payment_method',
    '3ds': 'requires_action',
    'processing': 'processing',
    'sepa': 'processing',  # it is no card
    'limit': 'canceled',  # as when an intent has been confirmed too often
}
FAILED_REFUND = ('failed', 'canceled')
MESSAGE = 'a message that quotes customer data'

DECLINE = {'type': 'card_error', 'code': 'card_declined', 'decline_code': 'stolen_card'}
NEEDS_CUSTOMER = DECLINE | {'decline_code': 'authentication_required'}
NOT_AUTHENTICATED = {'type': 'invalid_request_error', 'code': 'payment_intent_authentication_failure'}
DETACHED = {'type': 'invalid_request_error'}

# Each outcome of a dispute, with its status, whether it holds the money, and the event that tells of it.
DISPUTES = {
    'inquiry': ('warning_needs_response', False, 'created'),
    'chargeback': ('needs_response', True, 'created'),
    'blocked': ('prevented', False, 'created'),
    'resolved': ('prevented', True, 'created'),
    'escalated': ('under_review', True, 'funds_withdrawn'),
    'won': ('won', False, 'closed'),
    'lost': ('lost', True, 'closed'),
    'won late': ('won', False, 'funds_reinstated'),
}


def error(status, kind, code=None):
    return status, {'error': {'type': kind, 'code': code, 'message': MESSAGE}}


def invalid(code=None, status=400):
    return error(status, 'invalid_request_error', code)


def new(kind, name, **fields):
    return {'object': kind, 'id': name, 'created': int(time.time()), **fields}


class Ledger:
    def __init__(self):
        self.intents = {}
        self.refunds, self.disputes, self.events = [], [], []
        self.webhooks = []  # the events that are yet to be delivered
        self.spent = []  # a payment method can be used only once, unless it is saved
        self.saved = {}  # the customer of each saved payment method
        self.refused = set()  # the call keys whose card was refused
        self.has_refused_request = False

    def charges(self):
        return [intent for intent in self.intents.values() if intent['status'] == 'succeeded']

    def refunds_of(self, intent_id):
        return [refund for refund in self.refunds if refund['payment_intent'] == intent_id]

    def standing_refunds(self):
        return [refund for refund in self.refunds if refund['status'] not in FAILED_REFUND]

    def refunded(self, intent_id):
        return sum(refund['amount'] for refund in self.standing_refunds() if refund['payment_intent'] == intent_id)

    def disputed(self, intent_id):
        return sum(each['amount'] for each in self.disputes if each['payment_intent'] == intent_id and each['holds'])

    def age(self, seconds):
        """As with the shop's rows, time passes by moving all times into the past."""
        for each in *self.intents.values(), *self.refunds, *self.disputes, *self.events:
            each['created'] -= seconds

    def announce(self, kind, subject):
        # An endpoint keeps its API version when the SDK is upgraded.
        event = new('event', f'evt_{len(self.events) + 1}', api_version='2024-10-28.acacia', type=kind)
        event['data'] = {'object': copy.deepcopy(subject)}
        self.events.append(event)
        self.webhooks.append(event)

    def refuse(self, code=None, status=400):
        self.has_refused_request = True
        return invalid(code, status)

    # Intents

    def create(self, form):
        if 'setup_future_usage' in form and 'customer' not in form:
            return self.refuse('parameter_missing')
        intent_id = f'pi_{len(self.intents) + 1}'
        self.intents[intent_id] = new(
            'payment_intent',
            intent_id,
            amount=int(form['amount']),
            currency=form['currency'],
            status='requires_payment_method',
            client_secret=f'{intent_id}_secret',
            customer=form.get('customer'),
            setup_future_usage=form.get('setup_future_usage'),
            allowed_payment_method_types=[value for name, value in form.items() if name.startswith('allowed_')],
            payment_method=None,
            last_payment_error=None,
            metadata=metadata_of(form),
        )
        return 200, self.intents[intent_id]

    def confirm(self, intent, form):
        method, is_off_session = form['payment_method'], form.get('off_session') == 'true'
        kind = method.split('_')[1]
        if not is_off_session and form.get('use_stripe_sdk') != 'true':
            return self.refuse('parameter_missing')  # Stripe.js could not take over
        if kind == 'sepa' and intent['allowed_payment_method_types'] == ['card']:
            return self.refuse('payment_intent_incompatible_payment_method', 402)  # yet no card was refused
        if method in self.saved and self.saved[method] != intent['customer']:
            return self.refuse('parameter_missing')
        if method not in self.saved and method in self.spent:
            return self.refuse()
        if method not in self.saved and is_off_session:
            self.fail(intent, DETACHED)
            return self.refuse()

        self.spent.append(method)
        intent['payment_method'] = method
        if kind == 'declined' or (kind == '3ds' and is_off_session):
            self.fail(intent, DECLINE if kind == 'declined' else NEEDS_CUSTOMER)
            return 402, {'error': intent['last_payment_error'] | {'message': MESSAGE}}
        self.move(intent, STATUS_OF[kind])
        return 200, intent

    def move(self, intent, status):
        intent.update(status=status, last_payment_error=None)
        if status == 'succeeded' and intent['setup_future_usage'] == 'off_session':
            self.saved[intent['payment_method']] = intent['customer']
        self.announce(f'payment_intent.{status}', intent)

    def fail(self, intent, why):
        intent.update(status='requires_payment_method', last_payment_error=why)
        if why is not DETACHED:
            self.refused.add(intent['metadata']['call_key'])
        self.announce('payment_intent.payment_failed', intent)

    # After the charge

    def refund(self, intent_id, amount=None, metadata=None, status='succeeded'):
        intent = self.intents[intent_id]
        rest = intent['amount'] - self.refunded(intent_id)
        if intent['status'] != 'succeeded':
            return invalid()
        if not rest:
            return invalid('charge_already_refunded')
        if self.disputed(intent_id):
            return invalid('charge_disputed')
        if (amount or rest) > rest:
            return invalid('amount_too_large')
        fields = {'payment_intent': intent_id, 'amount': amount or rest, 'metadata': metadata or {}}
        refund = new('refund', f're_{len(self.refunds) + 1}', status='pending', **fields)
        self.refunds.append(refund)
        self.announce('refund.created', refund)
        if status in FAILED_REFUND:
            self.undo_refund(refund, status)
        refund['status'] = status
        return 200, refund

    def undo_refund(self, refund, status):
        refund.update(status=status, failure_reason='declined' if status == 'failed' else 'merchant_request')
        self.announce('refund.failed' if status == 'failed' else 'refund.updated', refund)

    def dispute(self, intent, outcome):
        dispute = new('dispute', f'dp_{len(self.disputes) + 1}', payment_intent=intent['id'], amount=intent['amount'])
        self.disputes.append(dispute | {'balance_transactions': []})
        self.decide(self.disputes[-1], outcome)

    def decide(self, dispute, outcome):
        dispute['status'], dispute['holds'], event = DISPUTES[outcome]
        if dispute['holds'] and not dispute['balance_transactions']:
            dispute['balance_transactions'].append(new('balance_transaction', 'txn_1', amount=-dispute['amount']))
        self.announce(f'charge.dispute.{event}', dispute)


def metadata_of(form):
    return {name[len('metadata[') : -1]: value for name, value in form.items() if name.startswith('metadata[')}
