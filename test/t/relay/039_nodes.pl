# Three brokers: a leader that dies or stands still costs its own partitions some
# time and the others little, and nothing is lost or overtaken; too few replicas
# in sync are waited for.
#
# Only the long form (IDEM_LONG) has a rolling restart, a leader that stands still, and a topic without replicas, and
# it measures the pace of the others.
#
# needs: kafka
# long needs: alone
# forms: extension
# release: plain extension:long

use strict;
use warnings FATAL => 'all';

use List::Util qw(min);
use PostgreSQL::Test::Utils;
use Test::More;

use Idem::Cluster;
use Idem::Events;
use Idem::Kafka;
use Idem::Wait;

my $window = 5000;
my $kafka = Idem::Kafka->new(nodes => 3);
$kafka->create_topic('t', 6);
my $node = Idem::Cluster->start_new('main', kafka => $kafka);
my $worker = $node->wait_state('running')->{pid};
my $rows = 0;

sub write_rows
{
	my ($count) = @_;

	$node->value(qq{INSERT INTO idem.outbox (topic, partition_key, payload) SELECT 't', 'key-' || i % 500, to_jsonb(repeat('x', 300)) FROM generate_series(1, $count) AS i});
	$rows += $count;
	return;
}

sub count { return $node->value("SELECT count(*) FROM idem.outbox WHERE $_[0]") }

sub all_arrived
{
	my ($name, $repeats) = @_;

	$node->wait_published;
	is(count('attempts > 0 OR parked_at IS NOT NULL'), 0, "$name: no attempt is used, nothing is parked");
	delivered_ok(compare($node, $kafka, 't'), $name, rows => $rows, published => $rows, repeats => $repeats);
	return;
}

write_rows(2000);
all_arrived('three nodes', 0);

# A leader dies under load.
my $writer = $node->session;
my $leader = $kafka->leader('t', 0);
my $before = count('published_at IS NOT NULL');
$writer->send(q{DO $$ BEGIN FOR i IN 1 .. 300 LOOP
	INSERT INTO idem.outbox (topic, partition_key, payload) SELECT 't', 'key-' || j, to_jsonb(repeat('x', 300)) FROM generate_series(1, 50) AS j; COMMIT; END LOOP; END $$});
$rows += 300 * 50;
wait_until('some of the rows are published', sub { my $n = count('published_at IS NOT NULL'); return ($n > $before + 1000, $n) });
$kafka->kill9($leader);
is($writer->answer->{sqlstate}, '', 'writers notice nothing');
write_rows(2000);
all_arrived('a dead leader', $window);
isnt($kafka->leader('t', 0), $leader, 'another node leads its partition');
$kafka->start($leader);

# Two of three are needed; with one, rows wait.
my @down = grep { $_ != $kafka->leader('t', 0) } 1 .. 3;
$kafka->configure_topic('t', 'min.insync.replicas' => 3);
$kafka->kill9($down[0]);
write_rows(1000);
$node->emit('t', key => 'waits', payload => '1');
$rows++;
like($node->wait_state('waiting for broker')->{hint}, qr/too few replicas in sync/, 'too few replicas in sync: the view says so');
like($node->value('SELECT topic, cause FROM idem.stopped_topics'), qr/^t\|Kafka does not acknowledge events in partition \d/, 'too few replicas in sync: and names the topic');
is($node->value(q{SELECT count(*) FROM idem.outbox WHERE partition_key = 'waits' AND published_at IS NULL}), 1, 'too few replicas in sync: rows wait');
is(count('attempts > 0 OR parked_at IS NOT NULL'), 0, 'too few replicas in sync: no attempt is used, nothing is parked');
$kafka->start($down[0]);
all_arrived('enough replicas again', 2 * $window);
wait_until('the topic is named no more', sub { my $left = $node->value('SELECT topic, cause FROM idem.stopped_topics'); return ($left eq '', $left) });
$kafka->configure_topic('t', 'min.insync.replicas' => 2);

finish() unless $ENV{IDEM_LONG};

# One after another is stopped and started, as for an upgrade.
foreach my $id (1 .. 3)
{
	$kafka->stop($id);
	write_rows(1000);
	$kafka->start($id);
	write_rows(1000);
}
all_arrived('a rolling restart', 3 * $window);

# A leader that stands still: the rows of the others' partitions go on.
$leader = $kafka->leader('t', 0);
my %led = map { $_ => $kafka->leader('t', $_) } 0 .. 5;
my %partition = map { $_->{partition_key} => $_->{kafka_partition} }
  $node->rows('SELECT DISTINCT partition_key, kafka_partition FROM idem.outbox WHERE kafka_partition IS NOT NULL');
my @alive = grep { $led{ $partition{$_} } != $leader } grep { $_ ne 'waits' } sort keys %partition;
$kafka->freeze($leader);
# Many more for its partitions than the window holds.
write_rows(30_000);
my $seconds = seconds_of(
	sub {
		wait_until(
			'the rows of the live leaders are published',
			sub { my $n = count("published_at IS NULL AND partition_key IN ('" . join("', '", @alive) . "')"); return ($n eq '0', $n) });
	});
note sprintf '%.1f s for the rows of live leaders while one stands still', $seconds;
in_time_ok($seconds, 9, 'a leader that stands still: rows of the others do not wait for it');
$kafka->thaw($leader);
all_arrived('a leader that stood still', 4 * $window);

# A topic without replicas: the partitions of a leader that is away have none until
# it is back.  Those of the others keep their pace, and in the first moments, when
# nobody can know yet, its rows don't fill the window.
$kafka->administrate('create', 'single', 6, 1, 'min.insync.replicas=1');
my @leaders = wait_until('each partition has a leader', sub { return eval { [ map { $kafka->leader('single', $_) } 0 .. 5 ] } // 0 })->@*;

# Rows of 60 keys in turn, or of one.
sub write_single
{
	my ($type, $count, $key) = @_;

	$key //= q{'key-' || i % 60};
	$node->value("INSERT INTO idem.outbox (topic, partition_key, event_type, payload) SELECT 'single', $key, '$type', to_jsonb(repeat('x', 300)) FROM generate_series(1, $count) AS i");
	return;
}

write_single('first', 6000);
$node->wait_published;
my %in = map { $_->{partition_key} => $_->{kafka_partition} } $node->rows(q{SELECT DISTINCT partition_key, kafka_partition FROM idem.outbox WHERE topic = 'single'});
my $gone = $leaders[0];
my ($stands) = grep { $in{$_} == 0 } sort keys %in;
my @moving = grep { $leaders[ $in{$_} ] != $gone } sort keys %in;
my $moving = "'{" . join(',', @moving) . "}'::text[]";

# Writes rows, and waits for those of the other leaders: by the relay's figure, since
# to count them would cost what is measured.
sub write_and_wait
{
	my ($type, @rows) = @_;
	my $before = $node->relay_status->{published};

	write_single($type, @rows);
	my $expected = $before + $node->value("SELECT count(*) FROM idem.outbox WHERE event_type = '$type' AND partition_key = ANY ($moving)");
	wait_until("$type: the rows of the other leaders are published", sub { my $seen = $node->relay_status; return ($seen->{published} >= $expected, { %$seen, expected => $expected }) });
	return;
}

# Rows of these leaders that are published in a second, by the best of three rounds, or
# of some more until it is as many as wanted, since the machine does other things as
# well.
sub pace
{
	my ($name, $wanted) = @_;
	my $best = 0;

	foreach my $round (1 .. 8)
	{
		last if $round > 3 && $best >= $wanted;
		write_and_wait("$name $round", 30_000);
		my $pace = $node->value("SELECT count(*) / extract(epoch FROM max(published_at) - min(published_at)) FROM idem.outbox WHERE event_type = '$name $round' AND partition_key = ANY ($moving)");
		$best = $pace if $pace > $best;
	}
	return $best;
}

foreach my $case ([ frozen => 'freeze' ], [ killed => 'kill9' ])
{
	my ($name, $go) = @$case;

	my $usual = pace("before $name", 0);
	$node->wait_published;
	$kafka->$go($gone);
	write_single("$name, its rows", 2 * $window, "'$stands'");
	wait_until("$name: its rows are in flight", sub { my $seen = $node->relay_status; return ($seen->{in_flight} >= $window / 4, $seen) });
	my $first = seconds_of(sub { write_and_wait("$name, first moments", 1000, "'$moving[0]'") });
	in_time_ok($first, 5, sprintf '%s: in the first moments others go on (%.1f s)', $name, $first);
	cmp_ok($node->relay_status->{in_flight}, '<=', $window * 3 / 4, "$name: what stands leaves a quarter of the window");
	# a broker that stands still costs more than one that is dead
	my $least = $name eq 'killed' ? 0.8 : 0.4;
	my $pace = pace($name, $least * $usual);
	write_and_wait("$name, many rows", 10_000);
	$name eq 'frozen' ? $kafka->thaw($gone) : $kafka->start($gone);
	$node->wait_published;
	# the machine may have become slower meanwhile
	$usual = min($usual, pace("after $name", 0)) if $pace < $least * $usual;
	cmp_ok($pace, '>=', $least * $usual, sprintf '%s: the others keep their pace (%.0f rows/s, %.0f usually)', $name, $pace, $usual);
}
$node->wait_published;
my $single = compare($node, $kafka, 'single');
delivered_ok($single, 'a topic without replicas', published => $single->{rows}, repeats => 4 * $window);

finish();

sub finish
{
	is($node->relay_status->{pid}, $worker, 'one worker did it all');
	is($node->value('SELECT order_violations FROM idem.relay_status'), 0, 'no violation of the order');
	$writer->quit;
	$node->stop;
	done_testing;
	exit;
}
