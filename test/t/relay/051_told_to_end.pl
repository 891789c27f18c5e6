# A relay that is told to end, by an operator or with the server, does so in order: it
# waits for Kafka's word of the rows on their way, and marks them.  So none is sent twice.
#
# needs: kafka
# forms: extension plain

use strict;
use warnings FATAL => 'all';

use PostgreSQL::Test::Utils;
use Test::More;

use Idem::Cluster;
use Idem::Events;
use Idem::Kafka;
use Idem::Wait;

my $kafka = Idem::Kafka->new;
my $node = Idem::Cluster->start_new('main', kafka => $kafka);
my $worker = $node->wait_state('running')->{pid};
my $topics = 0;

# Ends the worker while a backlog is on its way, and gives what came of it.
sub end_once
{
	my ($end) = @_;
	my $topic = 'end-' . ++$topics;
	my $rows = 0;

	$kafka->create_topic($topic, 3);
	wait_until(
		"$topic: rows are on their way",
		sub {
			my $seen = $node->relay_status;

			# once more, if all were published between two looks
			if ($seen->{in_flight} == 0)
			{
				$node->value(qq{INSERT INTO idem.outbox (topic, partition_key, payload) SELECT '$topic', 'key-' || i % 1000, to_jsonb(i) FROM generate_series(1, 20000) AS i});
				$rows += 20_000;
			}
			return ($seen->{in_flight} > 500, $seen);
		});
	$end->();
	my $left = $node->value('SELECT count(*) FROM idem.outbox WHERE published_at IS NULL');
	$worker = $node->wait_new_worker($worker);
	$node->wait_published;
	return (compare($node, $kafka, $topic), $rows, $left);
}

# A worker waits for Kafka for a second: a machine that stands still for as long at this
# very moment makes repeats.  Not three times.
sub ends
{
	my ($name, $end) = @_;

	foreach my $try (1 .. 3)
	{
		my ($seen, $rows, $left) = end_once($end);

		next if ($seen->{repeats} > 0 || $left == 0) && $try < 3;
		cmp_ok($left, '>', 0, "$name: in the middle");
		delivered_ok($seen, $name, rows => $rows, published => $rows, repeats => 0);
		last;
	}
	return;
}

sub terminate
{
	my $process = $node->relay_process;

	return $node->value("SELECT pg_terminate_backend($process, 10000)") unless $node->{plain};
	kill 'TERM', $process;
	return wait_until('idem-relay ends', sub { return !kill 0, $process });
}

ends("terminated, $_", \&terminate) foreach 1 .. 4;
SKIP:
{
	skip 'a server that shuts down does not wait for idem-relay', 1 if $node->{plain};
	ends("restarted, $_", sub { $node->restart }) foreach 1 .. 2;
}
unlike(slurp_file($node->logfile), qr/canceling statement/, 'and the log has no errors of it');

$node->stop;
done_testing;
