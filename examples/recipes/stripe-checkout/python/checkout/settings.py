"""What you choose for your shop."""

from datetime import timedelta

import idem
import psycopg

NAMESPACE = 'payments/live'  # give each environment and each database its own
TIMEOUT = timedelta(seconds=10)

database = idem.Database(psycopg.connect)  # or one with your pool, or idem.django.Database()
