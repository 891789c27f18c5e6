# The examples that people copy: a service that takes orders, its consumer, and a client that asks
# until it knows.  Here with Express; with IDEM_LONG also with FastAPI and Spring.

use strict;
use warnings FATAL => 'all';

use IPC::Run ();
use PostgreSQL::Test::Utils;
use Test::More;

use Idem::Cluster;
use Idem::Kafka;
use Idem::Shop;
use Idem::Wait;

my $folder = PostgreSQL::Test::Utils::tempdir('examples');

# Starts a program whose log can be waited for.
sub background
{
	my ($node, @command) = @_;
	my $said = '';
	my $process = IPC::Run::start([ 'setpriv', '--pdeathsig', 'KILL', 'env', environment($node), @command ], '<', \undef, '>&', \$said);

	return { process => $process, said => \$said };
}

sub wait_to_hear
{
	my ($program, $words) = @_;

	wait_until("\"$words\"", sub { $program->{process}->pump_nb; my $said = ${ $program->{said} }; return (scalar($said =~ /$words/s), $said) });
	return;
}

# Every order has one parcel, however often its event came.
sub parcels
{
	my ($node, $what) = @_;
	my $query = 'SELECT count(*), count(order_id), count(DISTINCT order_id) FROM orders LEFT JOIN parcel USING (order_id)';

	wait_until('the last order has a parcel',
		sub { return $node->value('SELECT count(*) = 0 FROM orders WHERE order_id NOT IN (SELECT order_id FROM parcel)', 'shop') eq 't' });
	my $orders = $node->value('SELECT count(*) FROM orders', 'shop');
	is($node->value($query, 'shop'), "$orders|$orders|$orders", $what);
	return;
}

# What is said of the service, the consumer and the client of a folder; each is a function that gives its
# command.
sub try_example
{
	my ($name, %command) = @_;
	my $kafka = Idem::Kafka->new;
	$kafka->create_topic('shop.orders');
	# JDBC and Node know no Unix sockets.
	my $node = Idem::Cluster->start_new(lc $name, kafka => $kafka, databases => 'shop', extension => 0, conf => "listen_addresses = '127.0.0.1'\n");
	$node->value('CREATE DATABASE shop');
	$node->value(slurp_file('examples/shop.sql'), 'shop');
	# The topic may have events that are not for the consumer, such as the first one of the README.
	$node->value(q{SELECT outbox_emit('shop.orders', key => 'test', event_type => 'test', payload => '{}')}, 'shop');
	$node->wait_published('shop');
	$node->value('TRUNCATE idem.outbox', 'shop');

	my $shop = Idem::Shop->new($name, $node, $command{service}->($node, $kafka));
	my $consumer = $command{consumer} && background($node, $command{consumer}->($kafka));
	$shop->check_readme("examples/\L$name\E/README.md");
	$shop->check;

	# The client's request hangs until it gives up, then it hears that it is at work, then the
	# server crashes, and at last it is back.
	my $session = $node->session('shop');
	$session->query('BEGIN; LOCK TABLE orders IN EXCLUSIVE MODE');
	my $client = background($node, $command{client}->($shop->url, 'patient', '{"item": "tea"}'));
	wait_to_hear($client, 'no answer.*status 409');
	$node->stop('immediate');
	wait_to_hear($client, 'status 503');
	my ($away, $headers) = answer($shop->ask(key('away')));
	like($away, qr/^503 no .*"try_again"/, "$name: the database is away");
	like($headers, qr/^retry-after: 1\r?$/mi, "$name: and the client hears when to ask again");
	$node->start;
	wait_to_hear($client, '201 \{"order": "[0-9a-f-]{36}"\}');
	$client->{process}->finish;
	orders($node, 6, "$name: a client that goes on asking gets one order");

	# All events again; another one behind them tells when they were read.
	parcels($node, "$name: one parcel for each order");
	$node->wait_published('shop');
	is($node->value(q{SELECT idem_resend(topic => 'shop.orders', since => '-infinity')}, 'shop'), 6, "$name: all events are sent again");
	$node->wait_published('shop');
	answer($shop->ask(key('last')));
	parcels($node, "$name: and no order is packed twice");

	my $letters = sub {
		my ($wanted) = @_;
		wait_until("the letters are: $wanted", sub {
			my $seen = $node->value(q{SELECT string_agg(state || ' ' || attempts, ', ' ORDER BY kafka_offset) FROM idem.dead_letter}, 'shop');
			return ($seen eq $wanted, $seen);
		});
	};
	IPC::Run::run([ qw(kcat -P -t shop.orders -b), $kafka->brokers ], '<', \"hello\n") or die 'kcat failed';
	$node->value('ALTER TABLE parcel ADD CONSTRAINT closed CHECK (parcel_id / 0 = 1) NOT VALID', 'shop');
	answer($shop->ask(key('letter')));
	$letters->('dead 1, dead 1');
	$node->value(q{ALTER TABLE parcel DROP CONSTRAINT closed; SELECT inbox_requeue('warehouse', reason => 'open again')}, 'shop');
	$letters->('dead 2, applied 1');
	parcels($node, "$name: a bad message stops nothing, and a requeued letter is packed");
	$node->value(q{SELECT inbox_fail('warehouse', 'other', 0, 0, 'bug', 'other', headers => '{ce_type,other}', max_attempts => 1);
		SELECT inbox_requeue('warehouse', 'other', reason => 'fixed')}, 'shop');
	is(wait_until('a letter of another type is taken', sub { return $node->value(q{SELECT state FROM idem.dead_letter WHERE topic = 'other' AND state <> 'requeued'}, 'shop') }),
		'dead', "$name: a letter of a skipped type does not count as applied");
	$node->value(q{DELETE FROM idem.dead_letter WHERE topic = 'other'}, 'shop');

	$node->value('REVOKE INSERT ON parcel FROM shop_app', 'shop');
	answer($shop->ask(key('denied')));
	if ($consumer)
	{
		local $SIG{ALRM} = sub { die 'the consumer does not exit' };
		alarm $Idem::Wait::deadline;
		$consumer->{process}->finish;
		alarm 0;
		is($consumer->{process}->result(0), 1, "$name: a missing privilege ends the consumer");
	}
	else
	{
		wait_until('the consumer retries', sub { return scalar slurp_file($node->logfile) =~ /(?:denied for table parcel.*){2}/s });
	}
	is($node->value('SELECT count(*), (SELECT count(*) FROM idem.inbox_attempt) FROM idem.dead_letter', 'shop'), '2|0', "$name: it costs no attempt");

	$shop->stop;
	$node->stop;
	return;
}

# As "npm install" leaves it.
system_or_bail('cp', '-R', 'examples/express', $folder);
symlink "$ENV{IDEM_NODE}/node_modules", "$folder/express/node_modules" or die "symlink: $!";
try_example('Express',
	service => sub { return ('PORT=' . PORT, 'node', "$folder/express/service.js") },
	consumer => sub { return ('node', "$folder/express/consumer.js", $_[0]->brokers) },
	client => sub { return ('node', "$folder/express/client.js", @_) });

SKIP:
{
	skip 'FastAPI only with IDEM_LONG', 1 unless $ENV{IDEM_LONG};
	my $python = library('python') // skip 'FastAPI can\'t be had here', 1;

	try_example('FastAPI',
		service => sub { return ('env', 'PYTHONPATH=clients/python', "$python/bin/uvicorn", '--app-dir', 'examples/fastapi', '--port', PORT, 'service:app') },
		consumer => sub { return ('PYTHONPATH=clients/python', "$python/bin/python", 'examples/fastapi/consumer.py', $_[0]->brokers) },
		client => sub { return ("$python/bin/python", 'examples/fastapi/client.py', @_) });
}

# Its consumer is in the service, and its client is that of Express.
SKIP:
{
	skip 'Spring only with IDEM_LONG', 1 unless $ENV{IDEM_LONG};
	my $maven = library('maven') // skip 'Spring can\'t be had here', 1;

	system_or_bail('cp', '-R', 'examples/spring', $folder);
	system_or_bail('mvn', '-o', '-q', '-B', '-f', "$folder/spring/pom.xml", "-Dmaven.repo.local=$maven/repository", 'package');
	try_example('Spring',
		service => sub {
			my ($node, $kafka) = @_;
			return ('java', '-jar', "$folder/spring/target/shop-1.jar", '--server.port=' . PORT,
				'--spring.datasource.url=jdbc:postgresql://127.0.0.1:' . $node->port . '/shop', '--spring.kafka.bootstrap-servers=' . $kafka->brokers);
		},
		client => sub { return ('node', "$folder/express/client.js", @_) });
}

done_testing();
