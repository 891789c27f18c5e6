"""Runnable copies of the recipe in Python."""

import shlex
import shutil
import sys

from builds import HERE, README, RESTORE, WORKERS, Build, copy_recipe

from listings import listing_of

ON_LOOPBACK = (
    ('checkout/settings.py', 'seconds=10', "seconds=int(os.environ['TIMEOUT'])"),
    ('checkout/stripe_api.py', '\nimport time\n', '\nimport os\nimport time\n'),
    ('checkout/stripe_api.py', 'http_client=', "base_addresses={'api': os.environ['MOCK_URL']}, http_client="),
)
WITH_DJANGO = """
import django.conf
import idem.django

default = {'ENGINE': 'django.db.backends.postgresql', 'NAME': os.environ['PGDATABASE']}
django.conf.settings.configure(DATABASES={'default': default})
django.setup()
database = idem.django.Database()"""
WITH_POOL = """
import psycopg_pool

database = idem.Database(psycopg_pool.ConnectionPool(open=True, min_size=1, max_size=20).connection)"""
WITHOUT_POOL = 'database = idem.Database(psycopg.connect)'


def python(folder, *replacements):
    copy_recipe('python', folder, *ON_LOOPBACK, *replacements)
    (folder / 'reconcile.py').write_text(listing_of(README, RESTORE, 'python'))
    shutil.copy(HERE / 'driver.py', folder)
    _, *workers = shlex.split(listing_of(README, WORKERS, 'sh'))
    return Build(folder, [sys.executable, 'driver.py'], [sys.executable, *workers], [sys.executable, 'reconcile.py'])


def pooled_python(folder):
    return python(folder, ('checkout/settings.py', WITHOUT_POOL, WITH_POOL))


def django(folder):
    return python(folder, ('checkout/settings.py', WITHOUT_POOL, WITH_DJANGO))
