# What somebody does who follows the README and docs/install.md, with a real Kafka: install,
# the first order in SQL, a retry, and the consumer of docs/consumers.md.  tutorial starts from nothing.
#
# needs: kafka psycopg
# forms: extension
# release: plain

use strict;
use warnings FATAL => 'all';

use IPC::Run ();
use PostgreSQL::Test::Utils;
use Test::More;

use Idem::Cluster;
use Idem::Kafka;
use Idem::Readme;
use Idem::Wait;

my $kafka = Idem::Kafka->new;
my $address = $kafka->brokers;
my %partitions = (blocks('Send a test event'))[0] =~ /--topic (\S+) --partitions (\d+)/g;
$kafka->create_topic($_, $partitions{$_}) foreach sort keys %partitions;

# The server is set up as docs/install.md says; databases are the reader's own.
my $node = Idem::Cluster->start_new('main', kafka => $kafka, databases => '*', extension => 0);
$node->value("CREATE DATABASE $_") foreach qw(shop wallet);

my ($install, $look) = blocks('Send a test event', 'sql');
if ($node->{plain})
{
	$node->install('shop');
	$node->start_relay('shop');
}
else
{
	$node->value((blocks('Install the extension', 'sql'))[0], 'shop');
}
$node->value((blocks('Create roles', 'sql'))[0], 'shop');
like($node->value($install, 'shop'), qr/^[0-9a-f-]{36}$/, 'install: a test event is written');
wait_until('the test event is published', sub {
	my $seen = $node->without_true_silence($node->value($look, 'shop'), 'shop');

	return (scalar $seen =~ /^shop\.test\|[^|]+\|\d\|\d+\nrunning\|\|$/, $seen);
});
pass('install: the event is published, and the relay says that all is well');

my ($order, $published, $status, $receipt) = blocks('An order, from request to consumer', 'sql');
# A graphical client sends the whole listing as one query, and so in one transaction.
my ($answers) = run_command([ qw(psql -XAtq -d), $node->connstr('shop'), '-c', $order ]);
like($answers, qr/^STARTED\|201\|(\{"order": "[0-9a-f-]{36}"\})\nREPLAY\|201\|\1\nMISMATCH\|409\|.*$/,
	'the first order is placed, a retry gets its response, and another request is refused');
is($node->value($order =~ s/"item": /"item":/gr, 'shop'), $answers =~ s/STARTED/REPLAY/r,
	'a retry may be written in another way');
is($node->value('SELECT count(*) FROM orders', 'shop'), 1, 'there is one order');
wait_until('its event has a published_at',
	sub { return scalar $node->value($published, 'shop') =~ /^[0-9a-f-]{36}\|\d.*\z/ });
is($node->value($receipt x 2, 'shop'), "t\nf", 'inbox_apply is true once');

# The consumer passes over an event of the type that it ignores.  It is killed and starts anew at the beginning of the
# topic, as after the loss of its offsets: nothing is applied again.
$node->value(q{SELECT outbox_emit('shop.orders', 'wallet', 'order-shipped', '{}')}, 'shop');
$node->install('wallet');
$node->value((blocks('A consumer in Python', 'sql'))[0], 'wallet');
my ($program) = blocks('A consumer in Python', 'python');
my $folder = PostgreSQL::Test::Utils::tempdir('consumer');

# Runs a listing until the wallet has a point for each order.
sub consume_orders
{
	my ($name, $listing) = @_;
	my $file = "$folder/$name.py";

	append_to_file($file, $listing =~ s/kafka1:9092/$address/r);
	my $consumer = IPC::Run::start([ 'setpriv', '--pdeathsig', 'KILL', 'env', 'PYTHONPATH=clients/python', 'PGHOST=' . $node->host, 'PGPORT=' . $node->port,
			'PGUSER=shop_consumer', 'PGDATABASE=wallet', 'python3', $file ],
		'<', \undef, '>', "$PostgreSQL::Test::Utils::log_path/067_first_steps_$name.log", '2>&1');
	my $events = $node->value(q{SELECT count(*) FROM idem.outbox WHERE event_type = 'order-placed'}, 'shop');
	wait_until("the consumer $name has applied $events events", sub {
		my $seen = $node->value('SELECT balance FROM points', 'wallet');

		return ($seen eq $events, $seen);
	});
	$consumer->kill_kill;
	return;
}

foreach my $group (qw(wallet again))
{
	my $in_group = $program;

	$in_group =~ s/(?='bootstrap\.servers')/'group.id': '$group', / or BAIL_OUT('the listing has no Kafka settings');
	$node->value("SELECT outbox_emit('shop.orders', '$group', 'order-placed', '{}')", 'shop');
	consume_orders($group, $in_group);
}
is($node->value('SELECT balance = (SELECT count(*) FROM idem.inbox) FROM points', 'wallet'), 't', 'each event has been applied once');
is($node->value('SELECT count(*) FROM idem.dead_letter', 'wallet'), 0, 'and none has become a dead letter');

$node->value(q{SELECT inbox_fail('wallet', 't', 0, 0, 'bug', 'other', headers => '{ce_type,b}', max_attempts => 1);
	SELECT inbox_requeue('wallet', reason => 'fixed')}, 'wallet');
$node->command_ok([ 'env', 'PYTHONPATH=clients/python', 'python3', '-c',
	q{import idem, psycopg; idem.Inbox('wallet', lambda: psycopg.connect(dbname='wallet'), print, event_type='a').handle_requeued()} ],
	'a consumer looks at a letter of a type that it does not know');
is($node->value('SELECT state FROM idem.dead_letter', 'wallet'), 'requeued', 'and leaves it for another inbox');

# The README's consumer has another name, so it applies the same three orders.  The Python package's tests run its view.
my (undef, $loyalty) = blocks('In your service', 'python');
$node->value('UPDATE points SET balance = 0', 'wallet');
consume_orders('loyalty', $loyalty);
is($node->value(q{SELECT count(*), (TABLE points) FROM idem.inbox WHERE consumer = 'loyalty'}, 'wallet'), '3|3', "the README's consumer adds a point for each order");

# The README's order for a topic that nobody has created.  A plain SQL install needs no superuser for it.
my $as_owner = $node->{plain} ? "SET ROLE idem_owner;\n" : '';
$node->value("DROP TABLE orders; DROP FUNCTION place_order;\n$as_owner" . ($order =~ s/key-1/key-2/gr =~ s/shop\.orders/shop.missing/r), 'shop');
wait_until('the status names the missing topic', sub {
	my $seen = $node->value($as_owner . $status, 'shop');

	return (scalar $seen =~ /^\w+\|[^|]*topic[^|]*\|.*shop\.missing/, $seen);
});
pass("the README's status query says why an event stays unpublished");

done_testing();
