# With default settings, the relay works where a connection takes 20 s to make, and over a link of 64 kB/s.
#
# needs: kafka alone
# forms: extension

use strict;
use warnings FATAL => 'all';

use Test::More;

use Idem::Cluster;
use Idem::Events;
use Idem::Kafka;

my @cases = ({ name => 'slow_connect', slow => [ 20, 0 ], rows => 10 }, { name => 'slow_link', slow => [ 0, 64_000 ], rows => 3000 });

# They mostly wait, so they run side by side.
foreach my $case (@cases)
{
	my $kafka = $case->{kafka} = Idem::Kafka->new(proxy => 1);
	my $proxied = $kafka->proxied;

	$kafka->create_topic('t', 1);
	$kafka->{proxy}->slow(@{ $case->{slow} });
	$case->{node} = Idem::Cluster->start_new($case->{name}, kafka => $kafka, conf => "idem.kafka_brokers = '$proxied'\n");
	$case->{node}->value(qq{SELECT count(outbox_emit('t', 'key-' || i % 50, 'e', to_jsonb(repeat('x', 1000)))) FROM generate_series(1, $case->{rows}) AS i});
}
foreach my $case (@cases)
{
	my ($node, $kafka, $rows) = @$case{qw(node kafka rows)};

	$node->wait_published;
	delivered_ok(compare($node, $kafka, 't'), $case->{name}, rows => $rows, published => $rows, repeats => 0);
	$node->stop;
}
done_testing;
