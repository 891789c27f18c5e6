"""idem.django.idempotent, in a project with settings of its own and under Django's own test runner."""

import os
import subprocess
import sys
from pathlib import Path

import pytest
from databases import database_with_idem


@pytest.mark.parametrize('atomic_requests', ['on', 'off'])
def test_its_tests_pass(atomic_requests):
    with database_with_idem() as name:
        settings = {'PGDATABASE': name, 'DJANGO_SETTINGS_MODULE': 'django_shop.settings',
                    'ATOMIC_REQUESTS': atomic_requests}
        done = subprocess.run([sys.executable, '-m', 'django', 'test', '--keepdb', 'django_shop'], text=True,
                              cwd=Path(__file__).parent, env={**os.environ, **settings}, capture_output=True)
    assert done.returncode == 0 and 'Ran 0 ' not in done.stderr, done.stderr
