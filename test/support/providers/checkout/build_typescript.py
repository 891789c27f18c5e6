"""A runnable copy of the recipe in TypeScript."""

import os
import shutil
import subprocess
from pathlib import Path

from builds import HERE, README, RESTORE, WORKERS, Build, copy_recipe

from listings import listing_of

MOCK = "host: '127.0.0.1', port: new URL(process.env.MOCK_URL ?? '').port, protocol: 'http'"
ON_LOOPBACK = (
    ('checkout/settings.ts', '10_000', '1000 * Number(process.env.TIMEOUT)'),
    ('checkout/settings.ts', 'Millis: 5000', 'Millis: 60_000'),
    ('checkout/stripe-api.ts', 'httpClient:', f'{MOCK}, httpClient:'),
)
OPTIONS = '--strict --noUncheckedIndexedAccess --skipLibCheck --module nodenext --target esnext --types node'.split()


def typescript(folder):
    copy_recipe('typescript', folder, *ON_LOOPBACK)
    package = Path(os.environ['IDEM_NODE_PACKAGE'])
    (folder / 'node_modules').mkdir()
    (folder / 'node_modules/pg-idem').symlink_to(package)
    (folder / 'node_modules/@types').symlink_to(package / 'node_modules/@types')
    for library in 'pg', 'stripe':
        (folder / 'node_modules' / library).symlink_to(package / 'test/node_modules' / library)
    (folder / 'package.json').write_text('{"type": "module"}')
    (folder / 'workers.ts').write_text(listing_of(README, WORKERS, 'ts'))
    (folder / 'reconcile.ts').write_text(listing_of(README, RESTORE, 'ts'))
    shutil.copy(HERE / 'driver.mjs', folder)
    subprocess.run([package / 'node_modules/.bin/tsc', *OPTIONS, 'workers.ts', 'reconcile.ts'], cwd=folder, check=True)
    return Build(folder, ['node', 'driver.mjs'], ['node', 'workers.js'], ['node', 'reconcile.js'])
