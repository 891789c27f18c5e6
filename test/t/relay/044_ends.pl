# A worker that is killed again and again goes on by itself.  If an event crashes it, only that event
# stays behind.
#
# needs: kafka
# forms: extension

use strict;
use warnings FATAL => 'all';

use PostgreSQL::Test::Utils;
use Test::More;

use Idem::Cluster;
use Idem::Consumer;
use Idem::Kafka;
use Idem::Process;
use Idem::Wait;

my $kafka = Idem::Kafka->new;
$kafka->create_topic('t', 1);
my $node = Idem::Cluster->start_new('main', kafka => $kafka);
$node->wait_state('running');

# Ends the worker as a crash does, and waits for the next one.
sub kill_worker
{
	my $worker = $node->relay_status->{pid};

	kill 'KILL', $worker;
	return $node->wait_new_worker($worker);
}

sub crashes { return scalar(() = slurp_file($node->logfile) =~ /"idem relay[^"]*" \(PID \d+\) was terminated by signal 6/g) }

# What Kafka has, without repeats.
sub values_read
{
	my %seen = map { $_->{value} => 1 } read_topic($kafka, 't');

	return sort { $a <=> $b } keys %seen;
}

# ---- killed: no event is to blame ----

# Three times during one outage of Kafka.
$node->emit('t', key => 'k', payload => 0);
$node->wait_published;
$kafka->freeze;
$node->value(q{SELECT count(outbox_emit('t', 'k' || i, 'e', to_jsonb(i))) FROM generate_series(1, 100) AS i});
foreach my $end (1 .. 3)
{
	wait_until("events wait for the ${end}th time", sub { my $seen = eval { $node->relay_status } // return (0, $@); return ($seen->{state} eq 'waiting for broker', $seen) });
	kill_worker();
	$node->wait_up;
}
$kafka->thaw;
$node->wait_published;
is($node->value_at_rest('SELECT state FROM idem.relay_status'), 'running', 'killed three times in an outage, the relay goes on by itself');
is_deeply([ values_read() ], [ 0 .. 100 ], 'and Kafka has all events');

# ---- crashed: an event may be to blame ----

# One event among others crashes each worker that sends it.
$kafka->create_topic('poison', 1);
$node->set('idem.test_points' => 'relay-send-poison=abort');
my $before = crashes();
eval { $node->value(q{SELECT count(outbox_emit(CASE i WHEN 150 THEN 'poison' ELSE 't' END, 'p' || i % 5, 'e', to_jsonb(i))) FROM generate_series(101, 200) AS i}) };
wait_until('all events are published or parked', sub {
	my $left = eval { $node->value('SELECT count(*) FROM idem.outbox WHERE published_at IS NULL AND parked_at IS NULL') } // return (0, $@);
	return ($left eq '0', $left);
});
is(crashes() - $before, 2, 'the worker crashed twice');
is($node->value('SELECT payload, attempts, last_error FROM idem.outbox WHERE parked_at IS NOT NULL'),
	'150|1|the worker of the relay has crashed twice while it sent this event', 'the event at fault is parked, and says why');
is_deeply([ values_read() ], [ 0 .. 149, 151 .. 200 ], 'Kafka has all others');
is($node->value_at_rest('SELECT state FROM idem.relay_status'), 'running', 'and the relay goes on');

# The worker crashes before it has an event.
$node->set('idem.test_points' => 'relay-read=abort');
eval { $node->emit('t', key => 'k', payload => 201) };
my $seen = wait_until('the relay pauses', sub { my ($row) = eval { $node->rows('SELECT state, reason, hint FROM idem.relay_status') }; return ($row && $row->{state} eq 'paused' && $row, $row // $@) });
is($seen->{reason}, 'died twice', 'if no event is known to be at fault, the relay is paused');
like($seen->{hint}, qr/log of the server.*idem_resume/, 'and the view says what to do');
$node->wait_up;
$node->reset('idem.test_points');
$before = crashes();
$node->emit('t', key => 'k', payload => 202);
is($node->value('SELECT count(*) FROM idem.outbox WHERE published_at IS NULL AND parked_at IS NULL'), 2, 'events wait');
$node->value('SELECT idem_resume()');
$node->wait_published;
is_deeply([ values_read() ], [ 0 .. 149, 151 .. 202 ], 'told to go on, it publishes them');
is(crashes(), $before, 'and crashes no more');

# ---- the client library crashes ----

# A library before librdkafka, whose function for a new client crashes or hangs while a file is there.
my $folder = PostgreSQL::Test::Utils::tempdir;
append_to_file("$folder/crash.c", <<"EOF_C");
#include <dlfcn.h>
#include <signal.h>
#include <unistd.h>
void *rd_kafka_new(int type, void *conf, char *error, unsigned long size)
{
	void *(*real)(int, void *, char *, unsigned long) = dlsym(dlopen("librdkafka.so.1", RTLD_LAZY), "rd_kafka_new");

	if (access("$folder/faulty", F_OK) == 0)
		raise(SIGSEGV);
	if (unlink("$folder/hang") == 0)
		pause();
	return real(type, conf, error, size);
}
EOF_C
system_or_bail('cc', '-shared', '-fPIC', '-o', "$folder/crash.so", "$folder/crash.c");
append_to_file("$folder/faulty", '');
$node->emit('t', key => 'k', payload => 203);
$node->wait_published;
$node->stop;
{
	local $ENV{LD_PRELOAD} = "$folder/crash.so";
	$node->start;
}
my $session = $node->session;
$node->emit('t', key => 'k', payload => 204);
wait_until('three programs have crashed',
	sub { return $node->value(q{SELECT value >= 3 FROM idem.metrics WHERE name = 'idem_relay_program_failures_total'}) eq 't' });
is($session->query(q{SELECT last_error_at - started_at >= '3 s' FROM idem.relay_status}), 't',
	'if the client library crashes, sessions go on, and the relay backs off');
like($node->try(q{SELECT idem_health('0')})->{error}, qr/ID007.*"retrying".*terminated by signal 11/s, 'idem_health fails, and says why');
unlink "$folder/faulty";
$node->wait_published;
is_deeply([ values_read() ], [ 0 .. 149, 151 .. 204 ], 'it goes on by itself when the library is sound');
$session->quit;

# A program that hangs in the library does not see the end of its input.
my $worker = $node->relay_status->{pid};
append_to_file("$folder/hang", '');
kill 'KILL', children_of($worker);
wait_until('the next program hangs', sub { return !-e "$folder/hang" });
my ($orphan) = children_of($worker);
kill_worker();
ok(wait_until('the orphan ends', sub { return !-e "/proc/$orphan/exe" }, deadline => 20), 'a hung program does not outlive a killed worker');

$node->stop;
done_testing;
