"""One run of the shop's code, and the places where its step makes it fail, die or be overtaken."""

import threading

import database

from waiting import wait_until


class Crash(BaseException):
    """After it, the process commits nothing and sends nothing."""


class Process:
    def __init__(self, world, step, depth):
        self.world, self.step, self.depth = world, step, depth
        self.points = self.requests = self.commits = 0
        self.is_dead = False

    def say(self, text):
        self.world.say(self.depth + 1, text)

    def point(self, name):
        if not self.is_dead and self.points == self.step.crash:
            self.is_dead = True
            self.say(f'CRASH {name}')
            self.world.counts['crashes'] += 1
        self.points += 1
        if self.is_dead:
            raise Crash

    def request(self, request):
        """Returns Stripe's status and document, or None if the connection fails."""
        stripe, number = self.world.stripe, self.requests
        self.requests += 1
        fault = self.step.faults.get(number)

        def overtake(when):
            if self.step.at == (number, when) and self.step.inside:
                self.say(f'{when} {request.name}:')
                self.world.counts['interleavings'] += 1
                for step in self.step.inside:
                    self.world.run(step, self.depth + 2)

        self.point(f'before {request.name}')
        overtake('before')
        self.world.requests.append(request.name)
        self.world.counts['faults'] += bool(fault)
        answer = None
        if fault == 'late':
            stripe.delay(300, lambda: stripe.serve(request))
        elif fault != 'refused':
            answer = stripe.serve(request, fault, lambda: overtake('during'))
        self.say(' '.join(filter(None, [f'{request.name}:', fault and f'[{fault}]', answer and summary_of(*answer)])))
        overtake('after')
        self.point(f'after {request.name}')
        return None if fault == 'lost' else answer

    def start_rival(self):
        """Before a commit.  Returns the thread of a step that races with it, once that has ended or is blocked."""
        self.commits += 1
        if self.step.at != (self.commits - 1, 'commit') or not self.step.inside:
            return None
        self.say(f'before commit {self.commits}, in parallel:')
        self.world.counts['races'] += 1
        rival = threading.Thread(target=self.world.run, args=(self.step.inside[0], self.depth + 2))
        rival.start()
        wait_until('the rival has ended or waits', lambda: not rival.is_alive() or database.blocked_sessions())
        return rival


def summary_of(status, document):
    return f'{status} {document.get("status") or document.get("error", {}).get("code") or ""}'.strip()
