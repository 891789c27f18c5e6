"""What can happen to one order, as data: steps, random walks of them, and smaller versions of a walk."""

import random
from dataclasses import dataclass, field, replace

from ledger import DAY

PRICE = 4990
# The tests raise the recipe's timeout to this, since a busy machine can miss its ten seconds.
TIMEOUT = 60
PAST_BACKOFF, PAST_LEASE, PAST_WINDOW, HOURS = 7, TIMEOUT + 40, 400, 7200

# Each action is a method of World.  These are their weights in each part of a walk.
PAYING = {
    'pay': 26, 'retry': 10, 'cancel': 6, 'webhook': 14, 'recover': 9, 'reconcile': 4, 'send_refunds': 6, 'sweep': 3,
    'approve': 7, 'fail': 3, 'confirm_again': 3, 'undo_refund': 2, 'wait': 16, 'arrive': 3, 'reprice': 3,
    'stop_payment': 1, 'hand_cancel': 1, 'hand_refund': 2, 'outage': 1.5,
}
RENEWING = {
    'send_renewals': 10, 'wait': 8, 'sweep': 4, 'outage': 2, 'renew': 2, 'retry_renewal': 2, 'webhook': 3, 'arrive': 2,
    'reprice': 1, 'raise_plan_price': 1, 'cancel': 0.5, 'pay': 0.5, 'fail': 0.5, 'approve': 0.5,
}
AFTER_SALE = {
    'refund_part': 5, 'send_refunds': 6, 'cancel': 3, 'hand_refund': 3, 'undo_refund': 4, 'reconcile': 1,
    'close_refund': 3, 'dispute': 1.5, 'end_dispute': 1, 'webhook': 4, 'drop_webhooks': 1, 'sweep': 2, 'wait': 4,
    'arrive': 1, 'reprice': 0.5, 'outage': 0.5,
}
# These run the shop's code, and so can have troubles.  With each is the number of requests that it usually makes.
OF_SHOP = {
    'pay': 4, 'retry': 4, 'cancel': 2, 'stop_payment': 2, 'webhook': 4, 'recover': 4, 'reconcile': 4, 'sweep': 5,
    'send_renewals': 5, 'send_refunds': 5, 'refund_part': 0, 'renew': 0, 'retry_renewal': 0,
}
RIVALS = ('pay', 'cancel', 'webhook', 'recover', 'sweep', 'refund_part', 'reprice', 'renew', 'close_refund')
WAITS_FOR_ITS_TIME = ('retry', 'recover', 'reconcile', 'send_refunds', 'send_renewals')
ARGUMENTS = {
    'pay': {'good': 5, 'declined': 3, 'spent': 2, '3ds': 5, 'processing': 1, 'stale': 1, 'saved': 0.5, 'sepa': 0.3},
    'subscribe': {'good': 6, 'declined': 2, '3ds': 1, 'processing': 1, 'detached': 0.5},
    'webhook': {'once': 5, 'repeated': 2, 'dropped': 2},
    'wait': {PAST_BACKOFF: 3, PAST_LEASE: 4, PAST_WINDOW: 3, HOURS: 2, DAY + 3600: 1, 4 * DAY: 0.3},
    'reprice': {'amount': 3, 'currency': 1},
    'refund_part': {500: 1, 1500: 2, 2495: 1, PRICE: 1, 'again': 2, 'other amount': 1},
    'hand_refund': {'part': 1, 'whole': 1},
    'undo_refund': {'failed': 3, 'canceled': 1},
    'close_refund': {'pays': 2, 'drops': 1},
    'dispute': {'chargeback': 4, 'inquiry': 1, 'blocked': 0.5, 'resolved': 0.5},
    'end_dispute': {'won': 2, 'lost': 2, 'escalated': 1, 'won late': 0.5},
    'outage': {600: 1, HOURS: 2, 3 * DAY: 1},
    'restore': {PAST_WINDOW: 2, HOURS: 1, DAY + 3600: 1},
}
# The answer is lost, the request arrives late, or it never does.  mock_stripe.py explains the others.
FAULTS = {
    'lost': 4, 'late': 2, 'refused': 2, '429': 2, 'lock timeout': 1, '401': 0.5, '403': 0.5, '503': 1, 'new 400': 1,
    '500 done': 2, '500 undone': 2, '500 later': 1, 'slow': 3, 'refund pending': 1, 'refund fails': 2,
}


@dataclass(frozen=True)
class Step:
    action: str
    argument: object = None
    pick: int = -1  # chooses among the keys, intents or webhooks that there are; -1 is the latest
    faults: dict = field(default_factory=dict)  # by the number of the step's request, from 0
    crash: int | None = None  # the number of the point at which the process dies
    inside: tuple = ()  # steps that overtake this one
    at: tuple | None = None  # where they do: (N, 'before', 'during' or 'after') a request, or at (N, 'commit')

    @property
    def is_untroubled(self):
        return not self.faults and self.crash is None and not self.inside

    def __str__(self):
        return self.action if self.argument is None else f'{self.action} {self.argument}'


class Dice:
    """Each seed has tastes of its own, so that rare things come together in some walks."""

    def __init__(self, seed):
        self.random = random.Random(seed)
        self.tastes = {}

    def chance(self, probability):
        return self.random.random() < probability

    def draw(self, weights):
        for name in weights:
            self.tastes.setdefault(name, self.random.choice([0.1, 1, 1, 4]))
        return self.random.choices(list(weights), [weight * self.tastes[name] for name, weight in weights.items()])[0]

    def step(self, trouble, action, weights, depth=0):
        """The steps that overtake it are drawn with the weights."""
        step = Step(action, self.draw(ARGUMENTS[action]) if action in ARGUMENTS else None, self.random.randrange(60))
        if action == 'wait' and depth:
            return replace(step, argument=min(step.argument, PAST_WINDOW))
        if action not in OF_SHOP:
            return step
        requests = OF_SHOP[action]
        return replace(
            step,
            faults={n: self.draw(FAULTS) for n in range(requests) if self.chance(trouble * 1.6 / requests)},
            crash=self.random.randrange(4 + 5 * requests) if self.chance(trouble * 0.3) else None,
            **self.overtaking(trouble, action, weights, depth),
        )

    def overtaking(self, trouble, action, weights, depth):
        choose, requests = self.random.choice, OF_SHOP[action]
        if depth < 2 and requests and self.chance(trouble * 0.6):
            count = self.random.randint(1, 3)
            inside = [self.step(trouble, self.draw(weights), weights, depth + 1) for _ in range(count)]
            if self.chance(0.25):  # the process stalls, and a worker takes its call over
                worker = self.step(0.8, action if action.startswith('send') else 'recover', weights, 2)
                inside[:1] = Step('wait', PAST_LEASE), worker, Step('wait', PAST_BACKOFF)
            request = choose([0, 1, *range(requests - 1)])
            return {'inside': tuple(inside), 'at': (request, choose(['before', 'during', 'after']))}
        if depth == 0 and self.chance(trouble):
            rival = self.step(0, self.draw({name: weights[name] for name in weights if name in RIVALS}), weights, 2)
            return {'inside': (rival,), 'at': (self.random.randrange(1 + 2 * requests), 'commit')}
        return {}

    def steps(self, trouble, weights, least, most):
        for _ in range(self.random.randint(least, most)):
            action = self.draw(weights)
            if action in WAITS_FOR_ITS_TIME and self.chance(0.6):
                yield self.step(0, 'wait', weights)
            yield self.step(self.random.choice([0, trouble, trouble]), action, weights)
            if action in ('cancel', 'refund_part') and self.chance(0.6):
                yield self.step(trouble, 'send_refunds', AFTER_SALE)

    def add_restore(self, steps):
        """Often the backup falls into a call."""
        first = self.random.choice([0, self.random.randrange(len(steps))])
        steps.insert(self.random.randint(first + 1, len(steps)), self.step(0, 'restore', {}))
        if steps[first].action in ('pay', 'send_renewals', 'send_refunds') and not steps[first].inside:
            at = self.random.randrange(3), self.random.choice(['before', 'after'])
            steps[first] = replace(steps[first], inside=(Step('back_up'),), at=at)
        else:
            steps.insert(first, Step('back_up'))


def random_walk(seed):
    """A third of the walks each are mostly about paying, about what follows a sale, and about a renewal."""
    dice = Dice(seed)
    trouble = dice.random.choice([0.2, 0.5, 0.9])
    if seed % 3 == 0:
        first = dice.step(dice.random.choice([0, trouble, 0.9]), 'pay', PAYING)
        steps = [first, *dice.steps(trouble, PAYING, 3, 14), *dice.steps(trouble, AFTER_SALE, 0, 4)]
    elif seed % 3 == 1:
        steps = [Step('pay', 'good'), *dice.steps(trouble, AFTER_SALE, 5, 16)]
    else:
        first = dice.step(0, 'subscribe', RENEWING)
        steps = [first, *dice.steps(trouble, RENEWING, 2, 10), *dice.steps(trouble, AFTER_SALE, 0, 5)]
    if dice.chance(0.3):
        dice.add_restore(steps)
    return steps + ([Step('drop_webhooks')] if dice.chance(0.3) else [])


def smaller_walks(steps):
    """Each lacks one step, or one trouble of a step."""
    for n in reversed(range(len(steps))):
        yield (*steps[:n], *steps[n + 1 :])
    for n, step in enumerate(steps):
        for smaller in smaller_steps(step):
            yield (*steps[:n], smaller, *steps[n + 1 :])


def smaller_steps(step):
    if step.crash is not None:
        yield replace(step, crash=None)
    for left_out in step.faults:
        yield replace(step, faults={n: fault for n, fault in step.faults.items() if n != left_out})
    for inside in smaller_walks(step.inside):
        yield replace(step, inside=inside)
