# However many topics there are, each stops and goes on by itself, and has its own
# settings: here over a thousand that are not there, and then some that are.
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

my $missing = 1500;
my $kafka = Idem::Kafka->new;
$kafka->create_topic("late-$_", $_) foreach 1 .. 4;
my $node = Idem::Cluster->start_new('main', kafka => $kafka);
my $worker = $node->wait_state('running')->{pid};

sub stopped_topics { return $node->value('SELECT stopped_topics FROM idem.relay_status') }

$node->value(qq{INSERT INTO idem.outbox (topic, partition_key, payload) SELECT 'missing-' || i, 'k', to_jsonb(i) FROM generate_series(1, $missing) AS i});
wait_until('all topics that are not there are stopped', sub { my $seen = stopped_topics(); return ($seen == $missing, $seen) });

# Topics with other numbers of partitions, by turns.
$node->value(q{INSERT INTO idem.topic (topic, on_failure) VALUES ('late-4', 'skip')});
$node->value(q{INSERT INTO idem.outbox (topic, partition_key, payload) SELECT 'late-' || 1 + i % 4, 'key-' || i % 10, to_jsonb(i) FROM generate_series(0, 19999) AS i});

# "skip" lets the others of the key go.
$node->value(q{INSERT INTO idem.outbox (topic, partition_key, payload, attempts, parked_at) VALUES ('late-4', 'key-3', '"parked"', 5, now())});
$node->emit('late-4', key => 'key-3', payload => '"after"');
wait_until(
	'the others are published',
	sub {
		my $left = $node->value(q{SELECT count(*) FROM idem.outbox WHERE topic LIKE 'late%' AND published_at IS NULL AND parked_at IS NULL});
		return ($left eq '0', { %{ $node->relay_status }, left => $left });
	});
delivered_ok(compare($node, $kafka, "late-$_"), "topic $_ beside $missing others", published => $_ == 4 ? 5001 : 5000, repeats => 0) foreach 1 .. 4;

is($node->relay_status->{pid}, $worker, 'the same worker did it');
is(stopped_topics(), $missing, 'the others wait');
is($node->value('SELECT count(*) FROM idem.outbox WHERE attempts > 0 AND parked_at IS NULL'), 0, 'and none of their rows has an attempt');

$node->stop;
done_testing;
