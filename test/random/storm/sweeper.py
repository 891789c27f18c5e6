"""Resumes abandoned payments, settles unknown ones, and requeues dead letters as an operator would."""

import logging

import psycopg
from pace import pause
from payments import CALLS, ask_bank, borrow

while True:
    try:
        for call in CALLS.values():
            call.recover()
            call.reconcile(ask_bank)
        with borrow() as db:
            db.execute("""INSERT INTO approval SELECT convert_from(key, 'UTF8') FROM idem.dead_letter
                          WHERE state = 'dead' ON CONFLICT DO NOTHING""")
            db.execute("""SELECT inbox_requeue('seats', topic => 'payments', reason => 'approved')
                          WHERE EXISTS (SELECT FROM idem.dead_letter WHERE state = 'dead')""")
    except* (psycopg.OperationalError, psycopg.errors.NoDataFound) as errors:   # a lost session may have requeued
        logging.warning('%r', errors)
    pause(0.5)
