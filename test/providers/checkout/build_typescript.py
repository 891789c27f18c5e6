"""A runnable copy of the recipe in TypeScript."""

import os
import shutil
import subprocess
from pathlib import Path

from builds import HERE, README, RESTORE, WORKERS, Build, copy_recipe

from listings import listing_of


def typescript(folder):
    package = Path(os.environ['IDEM_NODE_PACKAGE'])
    (folder / 'node_modules').mkdir()
    (folder / 'node_modules/pg-idem').symlink_to(package)
    (folder / 'node_modules/@types').symlink_to(package / 'node_modules/@types')
    for library in 'pg', 'stripe':
        (folder / 'node_modules' / library).symlink_to(package / 'test/node_modules' / library)
    on_loopback = "host: '127.0.0.1', port: new URL(process.env.MOCK_URL ?? '').port, protocol: 'http', httpClient:"
    files = {
        'checkout.ts': source_of(
            'checkout.ts', ('10_000', '1000 * Number(process.env.TIMEOUT)'), ('httpClient:', on_loopback),
            ('Millis: 5000', 'Millis: 60_000'),
        ),
        'workers.ts': listing_of(README, WORKERS, 'ts'),
        'reconcile.ts': listing_of(README, RESTORE, 'ts'),
    }
    for name, text in (files | {'package.json': '{"type": "module"}'}).items():
        (folder / name).write_text(text)
    shutil.copy(HERE / 'driver.mjs', folder)
    options = '--strict --skipLibCheck --module nodenext --target es2022 --types node'.split()
    subprocess.run([package / 'node_modules/.bin/tsc', *options, *files], cwd=folder, check=True)
    return Build(folder, ['node', 'driver.mjs'], [['node', 'workers.js']], ['node', 'reconcile.js'])
