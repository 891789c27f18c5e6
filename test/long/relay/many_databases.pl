# Thirty databases take turns at two workers, while some are made and dropped, others are left out for a while, and
# workers end and are killed: each event of those that stay is published, and the events of a key in their order.
#
# needs: kafka alone
# forms: extension

use strict;
use warnings FATAL => 'all';

use PostgreSQL::Test::Utils;
use Test::More;

use Idem::Cluster;
use Idem::Consumer;
use Idem::Kafka;
use Idem::Wait;

use constant STEPS => 2000;

my $seed = $ENV{IDEM_SEED} // int rand 2**31;
srand $seed;
note "seed $seed";

my $kafka = Idem::Kafka->new;
$kafka->create_topic('t', 1);
my $node = Idem::Cluster->start_new('main', databases => '*', kafka => $kafka, conf => "idem.max_workers = 2\nmax_connections = 150\n");
$node->value('CREATE DATABASE shape IS_TEMPLATE true');
$node->value('CREATE EXTENSION idem', 'shape');
$node->leave('shape');

my ($made, @databases) = (0);

# A database of which the first event may be rolled back.
sub create
{
	my $database = 'shop_' . ++$made;

	$node->value("CREATE DATABASE $database TEMPLATE shape");
	push @databases, $database;
	emit($database);
	return;
}

# Each fifth database also writes to a topic that Kafka does not have.
sub emit
{
	my ($database) = @_;
	my $topic = $database =~ /[05]$/ && rand() < 0.1 ? 'absent' : 't';
	my $key = "$database " . int rand 3;
	my $end = rand() < 0.1 ? 'ROLLBACK' : 'COMMIT';

	$node->value("BEGIN; SELECT outbox_emit('$topic', '$key', 'e', '1'); $end", $database);
	return;
}

sub drop_one
{
	my $database = splice @databases, rand @databases, 1;

	$node->leave($database);
	$node->value("DROP DATABASE $database");
	return;
}

# Half of the databases have no worker from now on.
sub leave_out
{
	$node->value('ALTER SYSTEM SET idem.databases = ' . join ', ', 'postgres', grep { rand() < 0.5 } @databases);
	$node->reload;
	return;
}

sub kill_one
{
	my $worker = wait_until('there is a worker', sub { return $node->value(q{SELECT min(pid) FROM pg_stat_activity WHERE backend_type = 'idem relay'}) });

	kill 'KILL', $worker;
	$node->wait_up($worker);
	return;
}

create() foreach 1 .. 30;
foreach my $step (1 .. STEPS)
{
	my $dice = rand;

	if ($step == STEPS / 2) { kill_one() }
	elsif ($dice < 0.01) { create() }
	elsif ($dice < 0.02) { drop_one() }
	elsif ($dice < 0.03) { leave_out() }
	elsif ($dice < 0.05) { $node->reset('idem.databases') }
	elsif ($dice < 0.06) { $node->value(q{SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE backend_type = 'idem relay' LIMIT 1}) }
	else { emit($databases[rand @databases]) }
}
$node->value(q{ALTER SYSTEM SET idem.databases = '*'});
$node->reload;
$kafka->create_topic('absent', 1);
$node->wait_published($_) foreach @databases;
pass('all is published');

my (%read, %seen);
foreach my $topic ('t', 'absent')
{
	foreach my $record (read_topic($kafka, $topic))
	{
		my $id = header($record, 'ce_id');

		push @{ $read{"$topic $record->{key}"} }, $id unless $seen{$id}++;
	}
}
foreach my $database (@databases)
{
	my %written;

	push @{ $written{"$_->{topic} $_->{key}"} }, $_->{event_id} foreach $node->outbox($database);
	is_deeply({ map { $_ => $read{$_} } keys %written }, \%written, "$database: each event is in Kafka, and those of a key are in order");
}

# A worker that ends in its turn says nothing, and the next one does not say again what the last has said.
my $lines = () = slurp_file($node->logfile) =~ /idem relay: /g;
cmp_ok($lines, '<', STEPS / 4, 'the log is short');

$node->stop;
done_testing;
