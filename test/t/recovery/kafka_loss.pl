# A real broker loses the tails of two partitions.  The relay notices that in the one which gets later events, and the
# runbook brings each effect once.  A broker that returns no true offsets does not flood the log.
#
# needs: kafka psycopg audit
# forms: extension plain

use strict;
use warnings FATAL => 'all';

use IPC::Run ();
use PostgreSQL::Test::Utils;
use Test::More;

use Idem::Cluster;
use Idem::Consumer;
use Idem::Kafka;
use Idem::Readme;
use Idem::Wait;

my $topic = 'shop.orders';
my ($busy, $quiet) = qw(a d);    # keys of different partitions
my $kafka = Idem::Kafka->new(proxy => 1);
$kafka->create_topic($topic, 2);
my $node = Idem::Cluster->start_new('main', kafka => $kafka, conf => "idem.kafka_brokers = '@{[ $kafka->proxied ]}'\n");
$node->value(q{CREATE TABLE effect (event_id uuid)});
$node->value(q{CREATE ROLE operator; SELECT idem.grant_rights('operator', 'operator')});

my $program = <<'END';
import sys
import idem, psycopg

def effect(db, message):
    db.execute('INSERT INTO effect VALUES (%s)', [message.event_id.decode()])

inbox = idem.Inbox('wallet', lambda: psycopg.connect(sys.argv[1]), effect)
inbox.consume({'bootstrap.servers': sys.argv[2], 'session.timeout.ms': 6000}, ['shop.orders'])
END

sub publish
{
	my ($key, $count) = @_;

	$node->value("SELECT outbox_emit('$topic', '$key', 'placed', '{}') FROM generate_series(1, $count)");
	return $node->wait_published;
}

# Runs the consumer until it has applied the last event of each of these keys.
sub consume
{
	my @keys = @_;
	my $consumer = IPC::Run::start([ qw(setpriv --pdeathsig KILL env PYTHONPATH=clients/python python3 -B -c),
		$program, $node->connstr('postgres'), $kafka->brokers ], '<', '/dev/null');

	for my $key (@keys)
	{
		wait_until("the consumer has reached the end of $key", sub {
			return $node->value("SELECT count(*) FROM effect WHERE event_id =
				(SELECT event_id FROM idem.outbox WHERE partition_key = '$key' ORDER BY seq DESC LIMIT 1)");
		});
	}
	$consumer->signal('TERM');
	return $consumer->finish || die 'the consumer has failed';
}

sub regressions
{
	return $node->value_at_rest(q{SELECT value FROM idem.metrics WHERE name = 'idem_relay_offset_regressions_total'});
}

sub warnings { return scalar(() = slurp_file($node->logfile) =~ /WARNING: .* went back/g) }

sub audit
{
	my $database = $node->connstr('postgres');

	return (run_command([ $ENV{IDEM_AUDIT}, '--from', $database, '--to', $database, '--topic', $topic,
		qw(--consumer wallet --grace 0) ]))[0];
}

# The tool lists the new offsets only when Kafka has seen the group's members leave.
sub rewind
{
	my ($heading) = @_;
	my ($command) = grep { /--reset-offsets/ } blocks($heading);
	my (undef, @arguments) = split ' ', $command =~ s/\\\n//r =~ s/kafka1:9092/$kafka->brokers/er;

	return wait_until('the group is rewound', sub {
		my $said = $kafka->run_java('org.apache.kafka.tools.consumer.group.ConsumerGroupCommand', @arguments);

		return (scalar $said =~ /\Q$topic\E +0 +0/, $said);
	});
}

sub follow_runbook
{
	my ($heading) = @_;
	my ($pause, $show_state, $resend, $resume) = map { "SET ROLE operator; $_" } blocks($heading, 'sql');

	$node->value($pause);
	wait_until('nothing is in flight', sub { return $node->value($show_state) eq 'paused|0' });
	$node->value($resend =~ s/since => '.*?'/since => now() - interval '1 day'/r);
	rewind($heading);
	$node->value($resume);
	return $node->wait_published;
}

# The next rewind has to bring this effect back too.
sub lose_an_effect
{
	my ($forget) = blocks('Apply events again in one consumer', 'sql');
	my $lost = $node->value('SELECT event_id FROM idem.outbox ORDER BY seq LIMIT 1');

	$node->value("DELETE FROM effect WHERE event_id = '$lost'");
	return $node->value($forget =~ s/[-0-9a-f]{36}/$lost/gr);
}

sub restart_relay
{
	if ($node->{plain})
	{
		$node->stop_relay('postgres');
		$node->launch_relay('postgres');
	}
	else
	{
		$node->restart;
	}
	return publish($busy, 1);
}

publish($_, 5) for $busy, $quiet;
my %kept = map { $_ => -s } map { $kafka->segment($topic, $_) } 0, 1;
publish($busy, 42);
consume($busy, $quiet);
publish($quiet, 3);
is(regressions() . ' ' . warnings(), '0 0', 'all is well so far');

$kafka->kill9;
truncate $_, $kept{$_} or die "$_: $!" for keys %kept;
$kafka->start;
publish($busy, 100);
is(regressions() . ' ' . warnings(), '1 1', 'the loss is counted and logged once');
like($node->value(blocks('What to alert on', 'sql')), qr/^idem_relay_offset_regressions_total\|1\|$/m,
	'the alert query');
my ($heading) =
  slurp_file($node->logfile) =~ /"shop\.orders", partition \d, went back from 46 to 5\n.*\n.*See "(.*)" in/
  or die 'the warning lacks its offsets or its hint';
is(scalar(() = read_topic($kafka, $topic)), 110, 'the relay goes on, and resends nothing');
consume($busy);
like(audit(), qr/ 3  missing/, 'the consumer skips no new event, and the audit finds the lost ones that it had not read');
is($node->value('SELECT cause, kafka_offset FROM idem.open_letters'), 'Lost|47', 'a dead letter tells of the loss');

lose_an_effect();
follow_runbook($heading);
publish($_, 1) for $busy, $quiet;
consume($busy, $quiet);
is($node->value('SELECT count(*), count(DISTINCT event_id) FROM effect'),
	'157|157', 'after the runbook, each effect once');
like(audit(), qr/ 157  applied/, 'and the audit agrees');
restart_relay();
unlike($node->value(blocks('What to alert on', 'sql')), qr/regressions/, 'the restart clears the alert query');

my ($counted, $logged) = (regressions(), warnings());
$kafka->{proxy}->pretend;
my $seconds = seconds_of(sub { publish($busy, 1) for 1 .. 10 });
is(regressions() - $counted, 10, 'false offsets are counted');
cmp_ok(warnings() - $logged, '<=', 1 + $seconds / 60, 'but logged at most once a minute');

done_testing();
