# KafkaJS under inbox.consume loses nothing of its backlog when a partition moves to the other of two brokers.  The fetcher
# of the old broker then rejoins the group by itself, while the other one's fetch is under way.
#
# needs: kafka typescript
# forms: extension

use strict;
use warnings FATAL => 'all';

use IPC::Run ();
use PostgreSQL::Test::Utils;
use Test::More;

use Idem::Cluster;
use Idem::Kafka;
use Idem::Wait;

# With a long session, a busy machine causes no election.
my $kafka = Idem::Kafka->new(nodes => 2, conf => "min.insync.replicas=1\nbroker.session.timeout.ms=60000\n");
my $node = Idem::Cluster->start_new('main', preload => 0);
my $log = "$PostgreSQL::Test::Utils::log_path/reassignment_member.log";

# The numbers of partition 0 are below 100.  kcat gives all records of a call the same headers.
sub produce
{
	my (@numbers) = @_;

	foreach my $number (@numbers)
	{
		IPC::Run::run([ qw(kcat -P -t events -b), $kafka->brokers, '-p', int($number / 100), '-H', "ce_id=event-$number" ], '<', \"$number\n")
		  or die "kcat failed: $?";
	}
	return;
}

sub joins { return scalar(() = slurp_file($log) =~ /has joined the group/g) }

sub applied
{
	my ($partition) = @_;

	return $node->value("SELECT string_agg(number::text, ' ' ORDER BY position) FROM effect WHERE number / 100 = $partition");
}

$node->value('CREATE TABLE effect (position serial, number integer)');
$node->value(q{CREATE PROCEDURE apply_event(inbox text, payload text) LANGUAGE sql AS 'INSERT INTO effect (number) VALUES (payload::integer)'});
$kafka->create_topic('events', 2);
$kafka->reassign('events', $_, $_ + 1) foreach 0, 1;
produce(1 .. 5, 101 .. 105);

# The lock keeps the backlog, and the long wait keeps a fetch under way.
my $locker = $node->session;
$locker->query('BEGIN; LOCK effect');
local @ENV{qw(PGHOST PGPORT PGDATABASE PGUSER)} = ($node->host, $node->port, 'postgres', $node->value('SELECT current_user'));
my $member = IPC::Run::start(
	[ qw(setpriv --pdeathsig KILL node test/random/consumer-storm/members/member.cjs kafkajs), $kafka->brokers, 1,
		'{"maxWaitTimeInMs": 15000, "sessionTimeout": 60000}' ],
	'<', '/dev/null', '>&', $log);
wait_until('the member is in an effect', sub { return $node->value('SELECT count(*) FROM pg_locks WHERE NOT granted') });

my $joins = joins();
$kafka->reassign('events', 1, 1);
wait_until('the member has joined again', sub { return joins() > $joins });
produce(6, 106);
$locker->query('COMMIT');
wait_until('the last events are applied', sub { return $node->value('SELECT count(DISTINCT number) FROM effect WHERE number IN (6, 106)') == 2 });

is(applied(0), '1 2 3 4 5 6', 'the partition that stayed has each effect once, in order');
is(applied(1), '101 102 103 104 105 106', 'so has the one that moved');

$member->signal('KILL');
$member->finish;
$locker->quit;
$node->stop;
done_testing();
