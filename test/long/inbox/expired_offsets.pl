# Records that Kafka has deleted unread become a dead letter, also after offsets.retention.minutes has really passed.
#
# needs: kafka psycopg
# forms: extension

use strict;
use warnings FATAL => 'all';

use IPC::Run ();
use PostgreSQL::Test::Utils;
use Test::More;

use Idem::Cluster;
use Idem::Kafka;
use Idem::Wait;

my $node = Idem::Cluster->start_new('main', preload => 0);
my $kafka = Idem::Kafka->new(conf => "offsets.retention.minutes=1\noffsets.retention.check.interval.ms=1000\n");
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
	my $id = 'event-' . ++$events;

	IPC::Run::run([ qw(kcat -P -t t -b), $kafka->brokers, '-H', "ce_id=$id" ], '<', \"{}\n") or die 'kcat has failed';
	return $id;
}

# Runs the consumer until it has applied a new event.
sub consume
{
	my $id = produce();
	my $consumer = IPC::Run::start([ qw(setpriv --pdeathsig KILL env PYTHONPATH=clients/python python3 -B -c),
		$program, $node->connstr('postgres'), $kafka->brokers ], '<', '/dev/null', '2>', \my $log);

	wait_until("$id is applied", sub { return $node->value("SELECT state FROM idem_trace_event('$id')") eq 'applied' });
	$consumer->signal('TERM');
	$consumer->finish or die $log;
	return;
}

$kafka->create_topic('t');
consume();
produce();
$kafka->administrate('truncate', 't');
wait_until('the group has expired', sub {
	return $kafka->run_java('org.apache.kafka.tools.consumer.group.ConsumerGroupCommand',
		'--bootstrap-server', $kafka->brokers, '--list') !~ /wallet/;
}, deadline => 300);

consume();
like($node->value('SELECT error FROM idem.open_letters'), qr/^Lost: Kafka has deleted offsets 1 to 1 /,
	'a dead letter names the lost record');
is($node->value('SELECT count(*) FROM idem.inbox'), $events - 1, 'and the others are applied');

done_testing();
