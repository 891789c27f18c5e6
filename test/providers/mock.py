"""Stripe and Twilio on loopback, as their documentation describes them, for tests with the providers' own SDKs.

Usage: python3 test/providers/mock.py [PORT]     prints its port, and serves until it is ended

Stripe creates, cancels and searches payment intents.  The payment method decides the outcome: see STATUS_OF.  Twilio
creates messages, and refuses a number that does not begin with a plus or is in ERROR_OF_NUMBER.  A test has these
routes:

    POST /mock/faults   a JSON list, of which each following request takes one: see REFUSALS, and "kept 500",
                        "reset" and "hang", which come after the provider has acted
    GET  /mock/state    the number of requests, and the intents and messages that were created
    POST /mock/reset    forgets everything
"""

import json
import re
import sys
import threading
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from urllib.parse import parse_qsl, urlsplit

STATUS_OF = {
    'pm_card_visa': 'succeeded',
    'pm_card_mastercard': 'succeeded',
    'pm_card_authenticationRequired': 'requires_action',
    'pm_card_chargeDeclined': 'requires_payment_method',
    'pm_usBankAccount_processing': 'processing',
}
# Both providers give these before they look at the request, and Stripe does not keep them under the key.
REFUSALS = dict.fromkeys(['400', '401', '429'], 'invalid_request_error') | {'503': 'api_error'}
SMALLEST_AMOUNT = 50
# A region that is not enabled, a recipient who has opted out, and a sender that is not the account's.
ERROR_OF_NUMBER = {'+15005550003': 21408, '+15005550004': 21610, '+15005550007': 21606}


def stripe_error(status, kind, code=None, **more):
    return status, {'error': {'type': kind, 'code': code, 'message': 'a message that quotes customer data', **more}}


def twilio_error(status, code):
    return status, {'status': status, 'code': code, 'message': 'a message that quotes customer data', 'more_info': ''}


class Providers:
    def __init__(self):
        self.requests = 0
        self.faults = []
        self.intents = []
        self.messages = []
        self.kept = {}      # by idempotency key: the parameters, and the answer

    def create_intent(self, key, form, fault):
        if key in self.kept:
            first_form, answer = self.kept[key]
            return answer if form == first_form else stripe_error(400, 'idempotency_error')
        if int(form['amount']) < SMALLEST_AMOUNT:
            return stripe_error(400, 'invalid_request_error', 'amount_too_small')
        if form.get('payment_method') not in STATUS_OF:
            return stripe_error(400, 'invalid_request_error', 'resource_missing')
        intent = {
            'object': 'payment_intent', 'id': f'pi_{len(self.intents) + 1}', 'amount': int(form['amount']),
            'status': STATUS_OF[form['payment_method']],
            'metadata': {name[9:-1]: value for name, value in form.items() if name.startswith('metadata[')},
        }
        self.intents.append(intent)
        if fault == 'kept 500':
            answer = stripe_error(500, 'api_error')
        elif intent['status'] == 'requires_payment_method':
            answer = stripe_error(402, 'card_error', 'card_declined', payment_intent=intent)
        else:
            answer = 200, intent
        if key:
            self.kept[key] = form, answer
        return answer

    def cancel_intent(self, intent_id):
        for intent in self.intents:
            if intent['id'] == intent_id and intent['status'] in ('requires_action', 'requires_payment_method'):
                intent['status'] = 'canceled'
                return 200, intent
        return stripe_error(400, 'invalid_request_error', 'payment_intent_unexpected_state')

    def search_intents(self, query):
        clause = re.fullmatch(r'''metadata\[(['"])(\w+)\1\]: ?(['"])(.*)\3''', query)
        if not clause:
            return stripe_error(400, 'invalid_request_error')
        found = [intent for intent in self.intents if intent['metadata'].get(clause[2]) == clause[4]]
        return 200, {'object': 'search_result', 'data': found, 'has_more': False, 'url': '/v1/payment_intents/search'}

    def create_message(self, form, fault):
        if not form['To'].startswith('+'):
            return twilio_error(400, 21211)
        if code := ERROR_OF_NUMBER.get(form['To']) or ERROR_OF_NUMBER.get(form.get('From')):
            return twilio_error(400, code)
        self.messages.append({'sid': f'SM{len(self.messages) + 1}', 'status': 'queued', 'to': form['To']})
        return twilio_error(500, 20500) if fault == 'kept 500' else (201, self.messages[-1])

    def answer(self, path, form, key, fault):
        is_twilio = path.endswith('/Messages.json')
        if fault in REFUSALS:
            status = int(fault)
            return twilio_error(status, 20000 + status) if is_twilio else stripe_error(status, REFUSALS[fault])
        if is_twilio:
            return self.create_message(form, fault)
        if path == '/v1/payment_intents':
            return self.create_intent(key, form, fault)
        if path == '/v1/payment_intents/search':
            return self.search_intents(form['query'])
        if cancel := re.fullmatch(r'/v1/payment_intents/(\w+)/cancel', path):
            return self.cancel_intent(cancel[1])
        return stripe_error(404, 'invalid_request_error')


class Handler(BaseHTTPRequestHandler):
    def serve(self):
        url, fault = urlsplit(self.path), None
        body = self.rfile.read(int(self.headers.get('Content-Length', 0))).decode()
        with self.server.lock:
            providers = self.server.providers
            if url.path.startswith('/mock/'):
                status, document = 200, self.control(url.path, body)
            else:
                providers.requests += 1
                fault = providers.faults.pop(0) if providers.faults else None
                status, document = providers.answer(
                    url.path, dict(parse_qsl(body or url.query)), self.headers.get('Idempotency-Key'), fault)
            reply = json.dumps(document).encode()
        if fault == 'hang':
            self.rfile.read()       # until the client gives up
        if fault not in ('hang', 'reset'):
            self.send_response(status)
            self.send_header('Content-Type', 'application/json')
            self.send_header('Content-Length', str(len(reply)))
            self.end_headers()
            self.wfile.write(reply)

    do_GET = do_POST = serve    # noqa: N815

    def control(self, path, body):
        if path == '/mock/reset':
            self.server.providers = Providers()
        elif path == '/mock/faults':
            self.server.providers.faults = json.loads(body)
        return {name: getattr(self.server.providers, name) for name in ('requests', 'intents', 'messages')}

    def log_message(self, *_):
        """The tests ask for the state."""


class Mock(ThreadingHTTPServer):
    def __init__(self, port=0):
        super().__init__(('127.0.0.1', port), Handler)
        self.lock = threading.Lock()
        self.providers = Providers()


if __name__ == '__main__':
    mock = Mock(*map(int, sys.argv[1:]))
    print(mock.server_port, flush=True)
    mock.serve_forever()
