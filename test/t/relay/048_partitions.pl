# Hundreds of partitions of one topic, none of which knows the producer yet: each
# row is read about once all the same, and arrives once, in its order.
#
# needs: kafka
# forms: extension
# release: plain

use strict;
use warnings FATAL => 'all';

use PostgreSQL::Test::Utils;
use Test::More;

use Idem::Cluster;
use Idem::Events;
use Idem::Kafka;
use Idem::Wait;

my $partitions = 300;
my $rows = 10_000;
my $all = $rows + 1;
my $kafka = Idem::Kafka->new;
$kafka->create_topic('wide', $partitions);
# the relay reads rows again when there are more new rows than half of its window,
# in which a row for an idle partition counts as a whole request of 20 kB
my $node = Idem::Cluster->start_new('main', kafka => $kafka, conf => "idem.relay_window_bytes = '512MB'\n");
my $worker = $node->wait_state('running')->{pid};
# what one pass over the rows fetches: besides reading a row, idem-relay finds it by an index when it polls and when it marks
my $one_pass = $rows * ($node->{plain} ? 3 : 1);

sub statistics
{
	my ($column) = @_;

	return $node->value(qq{SELECT coalesce(sum($column), 0) FROM pg_stat_all_tables WHERE schemaname = 'idem' AND relname LIKE 'outbox_%'});
}

# The server is told of the reads with the marks.
sub wait_told
{
	my ($marks) = @_;

	wait_until('the worker has told what it did', sub { my $n = statistics('n_tup_upd'); return ($n == $marks, $n) });
	return;
}

# Publishes rows, and looks how often each was read: about once.  Where brokers take seconds, as on a
# busy machine, the relay reads deferred rows again, and the longer the less often: less than one row
# each ten microseconds.  (The relay's figure says what is published, and only the worker reads the table.)
sub publish
{
	my ($name, $key) = @_;
	my ($published, $marked, $read) = ($node->relay_status->{published}, statistics('n_tup_upd'), statistics('idx_tup_fetch'));
	my $seconds = seconds_of(sub {
		$node->value(qq{INSERT INTO idem.outbox (topic, partition_key, event_type, payload)
			SELECT 'wide', $key, '$name', to_jsonb(i) FROM generate_series(1, $rows) AS i});
		wait_until(
			"$name: all rows are published",
			sub { my $seen = $node->relay_status; return ($seen->{published} >= $published + $rows, $seen) });
	});

	wait_told($marked + $rows);
	wait_until('the worker has told what it read', sub { my $n = statistics('idx_tup_fetch') - $read; return ($n >= $one_pass, $n) });
	$all += $rows;
	my $again = statistics('idx_tup_fetch') - $read - $one_pass;
	cmp_ok($again, '<=', $rows / 2 + ($seconds < 1 ? 0 : 100_000 * $seconds), sprintf '%s: %d rows were read again in %.1f seconds', $name, $again, $seconds);
	return;
}

# The broker makes its files, for as long as that takes; then no partition knows the
# worker again, which has looked at what is published when it marks a row.
$node->value(qq{INSERT INTO idem.outbox (topic, partition_key, payload) SELECT 'wide', 'key-' || i, '0' FROM generate_series(1, $rows) AS i});
$node->wait_published;
$node->value("SELECT pg_terminate_backend($worker)");
$worker = $node->wait_new_worker($worker);
$node->emit('wide', payload => '0');
$node->wait_published;
wait_told($rows + 1);

publish('keys', q{'key-' || i % 5000});
publish('no key', 'NULL');
publish('again', q{'key-' || i % 5000});
cmp_ok($node->value('SELECT count(DISTINCT kafka_partition) FROM idem.outbox'), '>', $partitions * 0.9, 'they went to all partitions');
delivered_ok(compare($node, $kafka, 'wide'), 'many partitions', rows => $all, published => $all, repeats => 0);
is($node->relay_status->{pid}, $worker, 'one worker did it all');
$node->stop;
done_testing;
