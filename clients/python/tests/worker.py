"""A program whose call is open until the process begins to stop.  Usage: worker.py alone | threads | tasks"""

import asyncio
import os
import signal
import sys
import time
from datetime import timedelta
from unittest.mock import patch

import idem
import psycopg
from docstrings import examples_of
from idem._common.stopping import running
from idem._requests.work import Worker
from stand_in import async_effect, client_with, effect

LOOPS = 1 if sys.argv[1] == 'alone' else 2


def send(*_):
    while len(running) < LOOPS:
        time.sleep(0.01)
    (worker,) = (loop for loop in running.copy() if isinstance(loop, Worker))
    os.write(1, b'sending\n')
    while worker._is_running():
        time.sleep(0.01)
    time.sleep(0.5)  # a program that did not wait would have ended by now
    return 'receipt'


async def async_send(*_):
    return await asyncio.to_thread(send)


async def in_tasks():
    database = idem.aio.Database(psycopg.AsyncConnection.connect)
    async with asyncio.TaskGroup() as group:
        group.create_task(idem.aio.Inbox('c', database, async_effect).consume({}, ['t']))
        group.create_task(idem.aio.Call(database, 'sms', send=async_send, **options).work())


signal.signal(signal.SIGINT, signal.default_int_handler)  # a background job inherits it as ignored
patch('idem._inbox.kafka.confluent.ConfluentClient', client_with([])).start()
patch('idem._inbox.kafka.aio.AioClient', client_with([])).start()
options = {'namespace': 'test', 'timeout': timedelta(hours=1)}
sms = idem.Call(idem.Database(psycopg.connect), 'sms', send=send, **options)
if sys.argv[1] == 'alone':
    sms.work()
elif sys.argv[1] == 'threads':
    listing = examples_of(idem.Call.work)[0].replace('concurrency=8', 'concurrency=1')
    exec(listing, {'sms': sms, 'inbox': idem.Inbox('c', psycopg.connect, effect)})
else:
    asyncio.run(in_tasks())
sys.exit('work has returned')
