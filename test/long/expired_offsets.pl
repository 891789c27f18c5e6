# A consumer reports records that Kafka has deleted unread, but only if offsets.retention.minutes has kept its offsets.

use strict;
use warnings FATAL => 'all';

use IPC::Run ();
use PostgreSQL::Test::Utils;
use Test::More;

use Idem::Cluster;
use Idem::Kafka;
use Idem::Wait;

my $node = Idem::Cluster->start_new('main', preload => 0);
my ($forgets, $keeps) =
  map { Idem::Kafka->new(conf => "offsets.retention.minutes=$_\noffsets.retention.check.interval.ms=1000\n") } 1, 43200;
my $program = <<'END';
import sys
import idem, psycopg

inbox = idem.Inbox('wallet', lambda: psycopg.connect(sys.argv[1]), lambda db, message: None)
inbox.consume({'bootstrap.servers': sys.argv[2]}, ['t'])
END
my $events = 0;

# Returns the event's id.
sub produce
{
	my ($kafka) = @_;
	my $id = 'event-' . ++$events;

	IPC::Run::run([ qw(kcat -P -t t -b), $kafka->brokers, '-H', "ce_id=$id" ], '<', \"{}\n") or die 'kcat has failed';
	return $id;
}

# Runs the consumer until it has applied a new event, and returns its log.
sub consume
{
	my ($kafka) = @_;
	my $id = produce($kafka);
	my $consumer = IPC::Run::start([ qw(setpriv --pdeathsig KILL env PYTHONPATH=clients/python python3 -B -c),
		$program, $node->connstr('postgres'), $kafka->brokers ], '<', '/dev/null', '2>', \my $log);

	wait_until("$id is applied", sub { return $node->value("SELECT state FROM idem_trace_event('$id')") eq 'applied' });
	$consumer->signal('TERM');
	$consumer->finish or die $log;
	return $log;
}

for my $kafka ($keeps, $forgets)
{
	$kafka->create_topic('t');
	consume($kafka);
	produce($kafka);
	$kafka->administrate('truncate', 't');
}
wait_until('the group has expired', sub {
	return $forgets->run_java('org.apache.kafka.tools.consumer.group.ConsumerGroupCommand',
		'--bootstrap-server', $forgets->brokers, '--list') !~ /wallet/;
}, deadline => 300);

unlike(consume($forgets), qr/Kafka has deleted/, 'after its offsets have expired, the consumer reports nothing');
like(consume($keeps), qr/Kafka has deleted offsets 1 to 1/, 'with a longer retention of offsets, it reports the loss');
is($node->value('SELECT count(*) FROM idem.inbox'), $events - 2, 'each has lost an event');

done_testing();
