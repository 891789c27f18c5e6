"""What you choose for your shop."""

import os
from datetime import timedelta

import idem
import psycopg

NAMESPACE = os.environ['IDEM_NAMESPACE']  # give each environment and each database its own
TIMEOUT = timedelta(seconds=10)
API_KEY = os.environ['STRIPE_API_KEY']

database = idem.Database(psycopg.connect)  # or one with your pool, or idem.django.Database()
