"""A runnable copy of the recipe in Java."""

import os
import subprocess

from builds import HERE, README, Build, copy_recipe

ON_LOOPBACK = (
    ('Settings.java', 'ofSeconds(10)', 'ofSeconds(Long.parseLong(System.getenv("TIMEOUT")))'),
    ('StripeApi.java', '.setApiKey(key)', '.setApiKey(key).setApiBase(System.getenv("MOCK_URL"))'),
)

# Its own beans have the names that the recipe's classes would get by default, and its job must not be turned on.
APPLICATION = """package shop;

import org.springframework.boot.SpringApplication;
import org.springframework.boot.autoconfigure.SpringBootApplication;
import org.springframework.context.annotation.Bean;
import org.springframework.scheduling.annotation.Scheduled;
import shop.checkout.Checkout;

@SpringBootApplication
public class Shop {
    @Bean({"payments", "refunds", "events", "workers"})
    String controller(Checkout checkout) { return "a controller"; }

    @Scheduled(fixedDelay = 1000)
    void job() { Runtime.getRuntime().halt(9); }

    static void main(String[] arguments) { SpringApplication.run(Shop.class, arguments); }
}
"""


def java(folder):
    copy_recipe('java', folder, *ON_LOOPBACK)
    (folder / 'Shop.java').write_text(APPLICATION)
    libraries = os.environ['SHOP_CLASS_PATH']
    # Maven gives a user of Stripe's SDK its Gson only at run time.  The lint "classfile" would miss its annotations.
    without_gson = ':'.join(path for path in libraries.split(':') if '/gson-' not in path)
    options = '-J-XX:TieredStopAtLevel=1 -proc:none -Xlint:all,-path,-classfile -Werror -d classes'.split()
    sources = *folder.glob('*.java'), HERE / 'Driver.java'
    subprocess.run(['javac', *options, '-cp', without_gson, *sources], cwd=folder, check=True)

    words = (HERE.parents[3] / README).read_text().split()
    restore = [word.strip('.,`') for word in words if word.startswith('`--spring.')]
    # The JDK repeats a POST whose answer is lost.  That is safe, since it has a key, but the stories count requests.
    once = '-Dsun.net.http.retryPost=false'
    run = ['java', '-XX:TieredStopAtLevel=1', '-XX:+UseSerialGC', once, '-cp', f'classes:{libraries}']
    return Build(folder, [*run, 'shop.checkout.Driver'], [*run, 'shop.Shop'], [*run, 'shop.Shop', *restore])
