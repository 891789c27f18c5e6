# Under load the extension's relay gathers rows, so that they share a read, a request and a mark.  None is lost or
# overtaken by that.  test/random/sim/pace checks when it pauses, and for how long.
#
# needs: kafka
# long needs: alone
# forms: plain extension:long

use strict;
use warnings FATAL => 'all';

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
my $rows = $ENV{IDEM_LONG} ? 100_000 : 10_000;

$node->value(q{
	CREATE PROCEDURE load(transactions integer, events integer) LANGUAGE plpgsql AS $$
	BEGIN
		FOR n IN 1 .. transactions LOOP
			PERFORM outbox_emit('t', 'key-' || (n + i) % 1000, 'e', to_jsonb(n)) FROM generate_series(1, events) AS i;
			COMMIT;
		END LOOP;
	END $$});

# Each transaction of marks has a time of its own, and follows at least one request.
$node->safe_psql('postgres', "CALL load($rows, 1)");
$node->wait_published;
my ($marks, $seconds) = split /\|/,
  $node->value('SELECT count(DISTINCT published_at), extract(epoch FROM max(published_at) - min(created_at)) FROM idem.outbox');
cmp_ok($marks, '<=', 40 + 400 * $seconds, "no more than 400 rounds a second, after a burst: $marks in $seconds s")
  unless $ENV{IDEM_PLAIN};

$node->safe_psql('postgres', "CALL load($rows / 200, 200)");
$node->wait_published;

# A busy machine stays below that rate anyway, so the pause itself is observed too.  Nobody holds the point's lock: it only logs.
my $total = 2 * $rows;
unless ($ENV{IDEM_PLAIN})
{
	$node->set('idem.test_points' => 'relay-gather=wait');
	wait_until('the worker pauses under load', sub {
		$node->safe_psql('postgres', 'CALL load(50, 20)');
		$total += 1000;
		return slurp_file($node->logfile) =~ /test point relay-gather/;
	});
	$node->wait_published;
}

my $seen = compare($node, $kafka, 't');
delivered_ok($seen, 'changes', rows => $total, published => $total, repeats => 0);
is($node->relay_status->{pid}, $worker, 'one worker did it all');
is($node->value(q{SELECT rebuilds || ' ' || order_violations FROM idem.relay_status}), '0 0', 'no producer failed, and no violation of the order');

$node->stop;
done_testing;
