"""Django's connections in the package's own threads.

A program may lend them through another adapter, as in idem.Database(connect, atomic).  So this module is always loaded,
and must not load Django.
"""

import sys


def close_connections() -> None:
    """Django opens connections for each thread, and gives them back to its pool only when it is told to."""
    if 'django.db' in sys.modules:
        from django.conf import settings
        from django.db import connections

        if settings.configured:
            connections.close_all()
