"""What can happen to one order, as data: steps, random walks of them, and smaller versions of a walk."""

import random
from dataclasses import dataclass, field, replace

from mock_stripe import DAY

# The tests raise the recipe's timeout to this, since a busy machine can miss its ten seconds.
TIMEOUT = 60
PAST_BACKOFF, PAST_LEASE, PAST_WINDOW, HOURS = 7, TIMEOUT + 40, 400, 7200

# Each is a method of World.  The first eight run the shop's code.
ACTIONS = {
    'pay': 26, 'retry': 10, 'cancel': 6, 'webhook': 14, 'recover': 9, 'reconcile': 4, 'send_refunds': 6, 'sweep': 3,
    'approve': 7, 'fail': 3, 'confirm_again': 3, 'return_refund': 2, 'wait': 16, 'arrive': 3,
}
OF_SHOP = list(ACTIONS)[:8]
ARGUMENTS = {
    'pay': {'good': 5, 'declined': 3, 'spent': 2, '3ds': 5, 'debit': 1, 'amount 0': 0.3},
    'webhook': {'once': 5, 'repeated': 2, 'dropped': 2},
    'wait': {PAST_BACKOFF: 3, PAST_LEASE: 4, PAST_WINDOW: 3, HOURS: 2, DAY + 3600: 1, 4 * DAY: 0.3},
}
# The answer is lost, the request arrives late, or it never does.  mock_stripe.py explains the others.
FAULTS = {
    'lost': 4, 'late': 2, 'refused': 2, '429': 3, '401': 0.5, '503': 1, 'new 400': 1,
    '500 done': 2, '500 undone': 2, '500 later': 1, 'no funds': 1, 'refund pending': 1, 'refund fails': 2,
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

    def step(self, trouble, action=None, depth=0):
        action = action or self.draw(ACTIONS)
        step = Step(action, self.draw(ARGUMENTS[action]) if action in ARGUMENTS else None, self.random.randrange(60))
        if action == 'wait' and depth:
            return replace(step, argument=min(step.argument, PAST_WINDOW))
        if action not in OF_SHOP:
            return step
        return replace(
            step,
            faults={n: self.draw(FAULTS) for n in range(4) if self.chance(trouble * 0.5)},
            crash=self.random.randrange(12) if self.chance(trouble * 0.3) else None,
            **self.overtaking(trouble, depth),
        )

    def overtaking(self, trouble, depth):
        choose = self.random.choice
        if depth < 2 and self.chance(trouble * 0.6):
            inside = [self.step(trouble, depth=depth + 1) for _ in range(self.random.randint(1, 3))]
            if self.chance(0.25):  # the process stalls, and a worker takes its call over
                inside[:1] = Step('wait', PAST_LEASE), self.step(0.8, 'recover', 2), Step('wait', PAST_BACKOFF)
            return {'inside': tuple(inside), 'at': (choose([0, 0, 1, 1, 2]), choose(['before', 'during', 'after']))}
        if depth == 0 and self.chance(trouble):
            rival = self.step(0, choose(['pay', 'cancel', 'cancel', 'webhook', 'recover']), 2)
            return {'inside': (rival,), 'at': (choose([0, 0, 1, 2, 2]), 'commit')}
        return {}


def random_walk(seed):
    dice = Dice(seed)
    choose = dice.random.choice
    trouble = choose([0.2, 0.5, 0.9])
    steps = [dice.step(choose([0, trouble, 0.9]), 'pay')]
    for _ in range(dice.random.randint(3, 14)):
        step = dice.step(choose([0, trouble, trouble]))
        if step.action in ('retry', 'recover', 'reconcile', 'send_refunds') and dice.chance(0.6):
            steps.append(dice.step(0, 'wait'))  # or nothing would be due
        steps.append(step)
        if step.action == 'cancel' and dice.chance(0.6):
            steps.append(dice.step(trouble, 'send_refunds'))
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
