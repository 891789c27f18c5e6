"""Usage: provider.py LEDGER SEED.  A provider on loopback that takes 200 ms, for calls.py and workers.pl.

It prints its port, and serves POST /OPERATION/KEY/CALL_KEY/PID with a connection for each request.  It knows the call
keys of payments again, but not those of other operations.  As a request arrives, LEDGER gets a line with the time,
OPERATION, KEY, PID, its effect (1 or 0) and the answer (200, 429 or lost).

A call whose KEY begins with "revoked" always fails: a payment loses its answer, and any other gets a 429.

Each line of standard input names a mode, and is printed once that holds.  The end of the input ends the provider.
"""

import asyncio
import random
import socket
import sys
import time

SECONDS = 0.2
SERVE = (True, '200')       # whether it acts, and what it answers
# In each mode, a request gets one of these.
MODES = {
    'healthy': [SERVE],
    'refusing': [SERVE],    # for the connections that were made before
    'throttling': [SERVE, (False, '429')],
    'losing': [SERVE, SERVE, SERVE, (True, 'lost'), (False, 'lost')],
    'lying': [(True, '429')],
}


class Provider:
    def __init__(self, ledger, seed):
        self.ledger = ledger
        self.random = random.Random(seed)
        self.mode = 'healthy'
        self.call_keys = set()

    async def serve(self, reader, writer):
        try:
            head = await reader.readuntil(b'\r\n\r\n')
        except (asyncio.IncompleteReadError, ConnectionError):      # the worker was killed
            writer.close()
            return
        answer = self.decide(*head.decode().split()[1].split('/')[1:])
        asyncio.get_running_loop().call_later(SECONDS, reply, writer, answer)

    def decide(self, operation, key, call_key, pid):
        acts, answer = self.random.choice(MODES[self.mode])
        if key.startswith('revoked'):
            acts, answer = False, 'lost' if operation == 'payment' else '429'
        if acts and operation == 'payment':
            acts = call_key not in self.call_keys
            self.call_keys.add(call_key)
        print(time.time(), operation, key, pid, int(acts), answer, file=self.ledger, flush=True)
        return answer


def reply(writer, answer):
    if answer != 'lost':
        writer.write(f'HTTP/1.1 {answer} -\r\nContent-Length: 0\r\nConnection: close\r\n\r\n'.encode())
    writer.close()


async def main(provider):
    # While the provider refuses connections, this socket keeps other programs from getting its port.
    with socket.socket() as reserved:
        reserved.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        reserved.bind(('127.0.0.1', 0))
        server = await asyncio.start_server(provider.serve, *reserved.getsockname())
        print(reserved.getsockname()[1], flush=True)
        while mode := (await asyncio.to_thread(sys.stdin.readline)).strip():
            provider.mode = mode
            if mode == 'refusing':
                server.close()
            elif not server.is_serving():
                server = await asyncio.start_server(provider.serve, *reserved.getsockname())
            print(mode, flush=True)


with open(sys.argv[1], 'a') as file:
    asyncio.run(main(Provider(file, sys.argv[2])))
