"""Runnable copies of the recipe's three files, each with its driver and the programs of the README.

A copy differs from its file only in that the environment gives it the mock's address and its timeout.
"""

import os
import shlex
import shutil
import subprocess
import sys
from dataclasses import dataclass
from pathlib import Path

from database import source_of

from listings import listing_of, listings_of

HERE = Path(__file__).parent
README = 'examples/recipes/stripe-checkout/README.md'
WORKERS, RESTORE = 'Run the workers', 'After a restore'

JAVA_IMPORTS = (
    'com.stripe', 'java.util.concurrent', 'org.springframework.beans.factory.annotation', 'org.springframework.boot',
    'org.springframework.boot.autoconfigure', 'org.springframework.context', 'org.springframework.context.annotation',
    'org.springframework.scheduling.annotation', 'org.springframework.stereotype',
)
JAVA_APPLICATION = """
@SpringBootApplication
class Shop {
    public static void main(String[] arguments) { SpringApplication.run(Shop.class, arguments); }
}"""


@dataclass
class Build:
    """Its commands run in its folder."""

    folder: Path
    driver: list
    workers: list
    reconcile: list


def python(folder):
    source = source_of(
        'checkout.py',
        ('seconds=10', "seconds=int(os.environ['TIMEOUT'])"),
        ('http_client=', "base_addresses={'api': os.environ['MOCK_URL']}, http_client="),
    )
    (folder / 'checkout.py').write_text(source)
    (folder / 'reconcile.py').write_text(listing_of(README, RESTORE, 'python'))
    shutil.copy(HERE / 'driver.py', folder)
    workers = [shlex.split(line)[1:] for line in listing_of(README, WORKERS, 'sh').strip().splitlines()]
    return Build(
        folder,
        driver=[sys.executable, 'driver.py'],
        workers=[[sys.executable, *arguments] for arguments in workers],
        reconcile=[sys.executable, 'reconcile.py'],
    )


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


def java(folder):
    listings = ''.join(listings_of(README, WORKERS, 'java') + listings_of(README, RESTORE, 'java'))
    on_loopback = 'StripeClient.builder().setApiKey(key).setApiBase(System.getenv("MOCK_URL")).build()'
    assert 'new StripeClient(key)' in listings
    imports = ''.join(f'import {package}.*;\n' for package in JAVA_IMPORTS)
    (folder / 'Shop.java').write_text(
        f'package shop;\n{imports}{listings.replace("new StripeClient(key)", on_loopback)}{JAVA_APPLICATION}'
    )
    timeout = 'ofSeconds(10)', 'ofSeconds(Long.parseLong(System.getenv("TIMEOUT")))'
    (folder / 'Checkout.java').write_text(source_of('Checkout.java', timeout))
    class_path = ['-cp', f'classes:{os.environ["SHOP_CLASS_PATH"]}']
    options = '-J-XX:TieredStopAtLevel=1 -proc:none -parameters -Xlint:all,-path,-auxiliaryclass -Werror -d classes'
    sources = 'Checkout.java', 'Shop.java', HERE / 'Driver.java'
    subprocess.run(['javac', *options.split(), *class_path, *sources], cwd=folder, check=True)

    text = (HERE.parents[2] / README).read_text()
    option = text.split('start Java with `')[1].split('`')[0]
    restore = [word.strip('.`') for word in text.split() if word.startswith('`--spring.')]
    run = ['java', '-XX:TieredStopAtLevel=1', '-XX:+UseSerialGC', option, *class_path]
    return Build(folder, [*run, 'shop.Driver'], [[*run, 'shop.Shop']], [*run, 'shop.Shop', *restore])
