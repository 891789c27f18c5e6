# Listeners with @Idempotent on three brokers, with the new group protocol and the Kafka client of Spring Boot 4.1.
# They follow a new leader, and the health indicator stays UP and says so while the brokers are away.
#
# needs: kafka kafka42 python java_package
# forms: extension

use strict;
use warnings FATAL => 'all';

use IPC::Run ();
use Test::More;

use Idem::Cluster;
use Idem::Kafka;
use Idem::Listeners;

IPC::Run::run([ 'bash', '-c', '. test/lib.sh && kafka42_jars' ], '>', \my $client) or BAIL_OUT('no jars');
chomp $client;

my $kafka = Idem::Kafka->new(nodes => 3);
my $node = Idem::Cluster->start_new('main', preload => 0, conf => "listen_addresses = '127.0.0.1'\n");
my $service = Idem::Listeners->new($kafka, $node, glob "$client/kafka-clients-*.jar");

$service->produce('paid a');
$service->start(qw(--spring.kafka.consumer.properties.group.protocol=consumer
	  --logging.level.org.apache.kafka.common.utils=info));
is($service->entries_up_to('paid a'), 'paid a', 'it applies an event');
like($service->logged, qr/Kafka version: 4\.2\./, 'with that client');

my $leader = $kafka->leader('orders', 0);
$kafka->stop($leader);
$service->produce('refunded a');
is($service->entries_up_to('refunded a'), 'paid a, refunded a', 'it follows a new leader');
$kafka->start($leader);

$service->wait_for_state('working');
$kafka->kill9;
$service->wait_for_state('waiting_for_kafka');
$kafka->start;
$service->wait_for_state('working');
$service->produce('paid b');
is($service->entries_up_to('paid b'), 'paid a, refunded a, paid b', 'and goes on after an outage of all brokers');

$service->stop;
$node->stop;
done_testing();
