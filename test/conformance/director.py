"""Plays a case's script: answers the service's callbacks, is its bank, and causes the faults."""

import json
import threading
import traceback
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

from service import PASSWORD, POOL_SIZE
from waiting import PATIENCE, Failure, pause, wait_until

OCCUPANT = 'occupant'
HAS_OPEN_CALL = "SELECT count(*) > 0 FROM idem.idempotency WHERE state = 'IN_PROGRESS' AND principal_id <> 'other'"


class Listener(ThreadingHTTPServer):
    request_queue_size = 128


class Director:
    def __init__(self, server, proxy, patience):
        self.server, self.proxy, self.service = server, proxy, None
        self.patience = patience    # seconds for which the service may be stuck
        self.lock = threading.Lock()
        self.threads, self.vacate = [], threading.Event()
        self.begin({})
        director = self

        class Handler(BaseHTTPRequestHandler):
            def do_POST(self):
                request = json.loads(self.rfile.read(int(self.headers['Content-Length'])))
                body = json.dumps(director.guarded(director.answer, self.path[1:], request)).encode()
                self.send_response(200)
                self.send_header('Content-Length', str(len(body)))
                self.end_headers()
                self.wfile.write(body)

            def log_message(self, *_):
                pass

        listener = Listener(('127.0.0.1', 0), Handler)
        self.port = listener.server_address[1]
        threading.Thread(target=listener.serve_forever, daemon=True).start()

    def begin(self, script):
        self.script = {name: list(actions) for name, actions in script.items()}
        self.calls, self.errors, self.occupants, self.lasting = [], [], set(), {}
        self.disrupted = self.exited = False

    def guarded(self, function, *arguments):
        """An error in one of our threads fails the case."""
        try:
            return function(*arguments)
        except Exception as error:
            self.errors.append(str(error) if isinstance(error, Failure) else traceback.format_exc())
            return {'do': 'throw'}

    def beside(self, function, *arguments):
        thread = threading.Thread(target=self.guarded, args=(function, *arguments), daemon=True)
        self.threads.append(thread)
        thread.start()

    def settle_down(self):
        """Waits for what the script has started."""
        self.vacate.set()
        while self.threads:
            self.threads.pop().join()

    def answer(self, name, request):
        if name == 'working':
            pause(0.05)
            return {'result': self.server.value(HAS_OPEN_CALL)}
        if str(request.get('key')).startswith(OCCUPANT):
            self.occupants.add(request['key'])
            self.vacate.wait(PATIENCE)
            return {'do': 'throw'}
        with self.lock:
            if name == 'send':
                self.calls.append(request)
            action = self.script[name].pop(0) if self.script.get(name) else {}
            if action.get('always'):
                self.lasting[name, request['ref']] = action
            action = self.lasting.get((name, request['ref']), action)
        if 'fault' in action:
            getattr(self, f'cause_{action["fault"]}')(*action.get('with', ()))
        self.exited |= action.get('do') == 'exit'
        if name == 'send':
            return {'result': 'approved'} | action
        if name == 'ask':
            charged = any(call['call_key'] == request['call_key'] for call in self.calls)
            return {'result': 'approved' if charged else None} | action
        return action

    # The faults of cases.toml

    def cause_hang(self, seconds):
        pause(seconds)

    def cause_gather(self, calls):
        """The bank answers only when that many calls are under way."""
        wait_until(f'{calls} calls are under way', lambda: len(self.calls) >= calls, self.patience)

    def cause_lost_session(self):
        self.proxy.cut(self.server.session_in_callback()[1])

    def cause_silence(self):
        self.proxy.silence(self.server.session_in_callback()[1])

    def cause_lost_commit(self):
        _, port = self.server.session_in_callback()
        self.proxy.on_commit[port] = lambda: self.proxy.cut(port)

    def cause_failover(self):
        """The next COMMIT waits for the standby, is cancelled, and is gone by the time that it is reported."""
        def fail_over():
            self.server.expect_standby('')
            self.server.forget()

        self.server.expect_standby('absent')
        self.proxy.on_commit[self.server.session_in_callback()[1]] = fail_over
        self.beside(self.server.cancel_wait_for_standby)

    def cause_lost_claim(self):
        self.server.forget()

    def cause_claim_lost_after_commit(self):
        self.proxy.on_commit[self.server.session_in_callback()[1]] = self.server.forget

    def cause_restart(self):
        self.disrupted = True
        self.server.stop()
        self.beside(lambda: (pause(0.5), self.server.start()))

    def cause_new_password(self):
        self.disrupted = True
        self.server.rows("ALTER ROLE service PASSWORD 'rotated'")
        self.proxy.cut_all()

    def cause_rotation(self, seconds=0):
        """The service's password is wrong until a login has failed, and for so much longer."""
        self.after_failed_login(seconds, lambda: self.server.rows(f"ALTER ROLE service PASSWORD '{PASSWORD}'"))
        self.cause_new_password()

    def cause_outage(self, state, seconds=0):
        """Statements and logins get a FATAL error until a login has failed, and for so much longer."""
        self.disrupted = True
        self.after_failed_login(seconds, lambda: setattr(self.proxy, 'outage', None))
        self.proxy.outage = state

    def after_failed_login(self, seconds, repair):
        def wait_and_repair(before):
            try:
                wait_until('a login has failed', lambda: self.proxy.failed_logins > before, self.patience)
                pause(seconds)
            finally:
                repair()

        self.beside(wait_and_repair, self.proxy.failed_logins)

    def cause_busy_pool(self, seconds=None):
        """Requests take all connections, for so long or until the next step is over."""
        self.vacate.clear()
        self.occupants.clear()
        for number in range(POOL_SIZE):
            self.beside(self.occupy, f'{OCCUPANT}-{number}')
        wait_until('the pool is busy', lambda: len(self.occupants) == POOL_SIZE)
        if seconds:
            self.beside(lambda: (pause(seconds), self.vacate.set()))

    def cause_mended(self):
        self.lasting.clear()

    def occupy(self, key):
        while key not in self.occupants and not self.vacate.is_set():   # its connection may be a dead one
            self.service.post('once', {'principal': OCCUPANT, 'key': key, 'body': '{}'}, PATIENCE)
