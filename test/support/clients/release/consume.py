"""Prints the orders of so many events.  Usage: consume.py BROKERS EVENTS"""

import json
import sys
import threading

import idem
import psycopg

orders, stop = [], threading.Event()


def effect(db, message):
    orders.append(json.loads(message.value)['order'])
    if len(orders) == int(sys.argv[2]):
        stop.set()


idem.Inbox('warehouse', psycopg.connect, effect).consume({'bootstrap.servers': sys.argv[1]}, ['shop.orders'], stop=stop)
print(*orders, sep='\n')
