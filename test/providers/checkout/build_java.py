"""A runnable copy of the recipe in Java."""

import os
import subprocess

from builds import HERE, README, Build, copy_recipe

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
