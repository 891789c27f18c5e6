"""How Stripe serves requests: idempotency keys, locks, lists and faults, on top of ledger.py.  It opens no socket."""

import copy
import time
from dataclasses import dataclass

from ledger import CONFIRMABLE, DAY, Ledger, error, invalid, metadata_of

SMALLEST_AMOUNT = 50

# These faults come before the idempotency layer.  A "new 400" hits a POST that a deployment has made invalid.
EARLY_ERRORS = {
    '429': (429, 'invalid_request_error', 'rate_limit'),
    'lock timeout': (429, 'invalid_request_error', 'lock_timeout'),
    '401': (401, 'invalid_request_error'),
    '403': (403, 'invalid_request_error'),
    '503': (503, 'api_error'),
    'new 400': (400, 'invalid_request_error', 'parameter_unknown'),
}
# These are stored under the key.  The request is carried out at once, never, or when Stripe rolls it forward.
STORED_ERRORS = ('500 done', '500 undone', '500 later')
# With the fault "too late", a cancellation gets a 200 with an intent that is processing.  With "slow", a confirmation
# gets no answer, and holds its key and its intent for a minute.  These concern only a new refund:
REFUND_STATUS_OF = {'refund pending': 'pending', 'refund fails': 'failed', 'refund canceled': 'canceled'}


@dataclass(frozen=True)
class Request:
    method: str
    path: str
    form: dict
    key: str | None

    @property
    def name(self):
        """Such as "create", "confirm" or "list refunds"."""
        last = self.path.rsplit('/', 1)[1]
        if last.startswith('pi_'):
            return 'retrieve'
        if self.method == 'GET':
            return f'list {last.removeprefix("payment_")}'
        return {'payment_intents': 'create', 'refunds': 'refund'}.get(last, last)

    @property
    def intent_id(self):
        return self.form.get('payment_intent') or [*self.path.split('/'), None][3]


@dataclass
class Kept:
    """What Stripe remembers of an idempotency key.  There is no answer yet while the request is running."""

    time: int
    request: Request
    answer: tuple | None = None


class Stripe(Ledger):
    def __init__(self):
        super().__init__()
        self.now = 0
        self.page_size = 100
        self.outage = (0, None)  # its end, and the fault that each request gets until then
        self.delayed = []  # effects that are yet to come, each with its latest time
        self.kept = {}
        self.locks = {}  # for each intent of a slow request, the function that finishes it

    def is_down(self):
        return self.now < self.outage[0]

    def delay(self, seconds, effect):
        self.delayed.append((self.now + seconds, effect))

    def wait(self, seconds):
        """A delayed effect comes at its time, so that its event is older than the end of a long wait."""
        end = self.now + seconds
        while due := [each for each in self.delayed if each[0] <= end]:
            self.delayed.remove(first := min(due, key=lambda each: each[0]))
            self.advance(first[0])
            first[1]()
        self.advance(end)

    def advance(self, now):
        self.age(now - self.now)
        self.now = now

    def serve(self, request, fault=None, meanwhile=lambda: None):
        """Returns the status and the document, or None.  meanwhile runs between the effect and the answer."""
        is_read = request.method == 'GET'
        fault = self.outage[1] if self.is_down() else fault
        if fault == 'proxy':
            return 502, {'message': 'Bad Gateway'}
        if fault in EARLY_ERRORS and not (is_read and fault == 'new 400'):
            self.has_refused_request |= fault == 'new 400'
            return error(*EARLY_ERRORS[fault])
        if is_read:
            answer = error(500, 'api_error') if fault in STORED_ERRORS else copy.deepcopy(self.read(request))
            meanwhile()
            return answer
        if request.name == 'create' and int(request.form['amount']) < SMALLEST_AMOUNT:
            return self.refuse('amount_too_small')

        if (kept := self.kept.get(request.key)) and self.now - kept.time < DAY:
            if kept.request != request:
                return error(400, 'idempotency_error')
            return kept.answer or invalid('idempotency_key_in_use', 409)
        if finish_other := self.locks.get(request.intent_id):
            if len(self.kept) % 2:  # the wait for the lock ends in either way
                return error(*EARLY_ERRORS['lock timeout'])
            finish_other()
        kept = self.kept[request.key] = Kept(self.now, request)
        if fault == 'slow' and request.name == 'confirm':
            return self.start_slowly(kept)
        answer = self.write(request, fault)
        meanwhile()
        kept.answer = answer
        return answer

    def start_slowly(self, kept):
        def finish():
            if not kept.answer:
                del self.locks[kept.request.intent_id]
                kept.answer = self.write(kept.request, None)

        self.locks[kept.request.intent_id] = finish
        self.delay(60, finish)

    def read(self, request):
        if request.name == 'retrieve':
            return 200, self.intents[request.intent_id]
        everything = {
            'list intents': self.intents.values(),
            'list refunds': self.refunds,
            'list disputes': self.disputes,
            'list events': [event for event in self.events if event['created'] > time.time() - 30 * DAY],
        }[request.name]
        found = [each for each in reversed(everything) if matches(each, request.form)]
        if after := request.form.get('starting_after'):
            found = found[[each['id'] for each in found].index(after) + 1 :]
        size = min(int(request.form.get('limit', 10)), self.page_size)
        return 200, {'object': 'list', 'data': found[:size], 'has_more': len(found) > size, 'url': request.path}

    def write(self, request, fault):
        if fault not in STORED_ERRORS:
            return copy.deepcopy(self.carry_out(request, fault))
        if fault == '500 done':
            self.carry_out(request, None)
        elif fault == '500 later':
            self.delay(3600, lambda: self.carry_out(request, None))
        return error(500, 'api_error')

    def carry_out(self, request, fault):
        form = request.form
        if request.name == 'create':
            return self.create(form)
        if request.name == 'refund':
            amount = int(form.get('amount', 0))
            return self.refund(request.intent_id, amount, metadata_of(form), REFUND_STATUS_OF.get(fault, 'succeeded'))
        intent = self.intents[request.intent_id]
        if intent['status'] not in CONFIRMABLE:
            return invalid('payment_intent_unexpected_state')
        if request.name == 'confirm':
            return self.confirm(intent, form)
        self.move(intent, 'processing' if fault == 'too late' else 'canceled')
        return 200, intent


def matches(each, form):
    """Whether a list with the filters of this form has the object."""
    types = [value for name, value in form.items() if name.startswith('types[')]
    return (
        all(each[name] == form[name] for name in ('payment_intent', 'customer') if name in form)
        and int(form.get('created[gte]', 0)) <= each['created'] <= float(form.get('created[lte]', 'inf'))
        and (not types or each['type'] in types)
    )
