# Under load the relay gathers rows into larger batches (linger.ms is 1): a lone
# event right after it takes that long.  When the load is over, events are sent at once.
# None is lost or overtaken by that.  The long form (IDEM_LONG) measures the times.

use strict;
use warnings FATAL => 'all';

use List::Util qw(min);
use PostgreSQL::Test::Utils;
use Test::More;

use Idem::Cluster;
use Idem::Events;
use Idem::Kafka;
use Idem::Wait;

my $kafka = Idem::Kafka->new;
$kafka->create_topic('t', 3);
my $node = Idem::Cluster->start_new('main', kafka => $kafka);
my $worker = $node->wait_state('running')->{pid};
my $session = $node->session;
my $rows = 0;

$session->query(q{
	CREATE PROCEDURE lone(INOUT number bigint, INOUT committed timestamptz) LANGUAGE plpgsql AS $$
	BEGIN
		INSERT INTO idem.outbox (topic, partition_key, payload) VALUES ('t', 'lone', '1') RETURNING seq INTO number;
		COMMIT;
		committed := clock_timestamp();
	END $$});

# Some lone events, one after the other; gives the milliseconds of the quickest, from its
# commit to its mark.
sub quickest
{
	my ($times) = @_;

	return min map {
		my ($seq, $committed) = split /\|/, $session->query('CALL lone(NULL, NULL)');

		$rows++;
		wait_until('a lone event is published', sub {
			return $session->query("SELECT 1000 * extract(epoch FROM published_at - '$committed') FROM idem.outbox WHERE seq = $seq AND published_at IS NOT NULL");
		});
	} 1 .. $times;
}

sub load
{
	foreach (1 .. ($ENV{IDEM_LONG} ? 1000 : 100))
	{
		$session->query(q{INSERT INTO idem.outbox (topic, partition_key, payload) SELECT 't', 'key-' || i % 1000, to_jsonb(i) FROM generate_series(1, 200) AS i});
		$rows += 200;
	}
	return;
}

# The relay gathers for 1 ms; an event that is sent at once takes a fraction of one, or
# what it takes on this machine.
my $gathered_ms = quickest(50) + 0.5;

foreach my $name ('under load', 'under another load')
{
	load();
	my $ms = quickest(8);
	next unless $ENV{IDEM_LONG};
	cmp_ok($ms, '>=', $gathered_ms, "$name: the relay gathers");
	wait_until('lone events are sent at once', sub { my $ms = quickest(5); return ($ms < $gathered_ms, $ms) });
}

$node->wait_published;

my $seen = compare($node, $kafka, 't');
delivered_ok($seen, 'changes', rows => $rows, published => $rows, repeats => 0);
is($node->relay_status->{pid}, $worker, 'one worker did it all');
is($node->value(q{SELECT rebuilds || ' ' || order_violations FROM idem.relay_status}), '0 0', 'no producer failed, and no violation of the order');

$session->quit;
$node->stop;
done_testing;
