# idem-relay outlasts a proxy's FATAL errors, in its session and at login, whatever their SQLSTATE.
#
# needs: kafka relay psycopg
# forms: plain

use strict;
use warnings FATAL => 'all';

use IPC::Open2 qw(open2);
use Test::More;

use Idem::Cluster;
use Idem::Events;
use Idem::Kafka;
use Idem::Relay;

my $kafka = Idem::Kafka->new;
$kafka->create_topic('t', 1);
my $node = Idem::Cluster->start_new('main', plain => 1, conf => "listen_addresses = '127.0.0.1'\nfsync = off\n");
$node->value(q{CREATE ROLE relay LOGIN; SELECT idem.grant_rights('relay', 'relay')});

my $proxy = open2(my $from_proxy, my $to_proxy,
	qw(env PYTHONPATH=test/conformance python3 -B test/support/programs/outages.py), $node->port);
chomp(my $port = readline $from_proxy);
my $relay = Idem::Relay->start(
	[ '--dbname', "host=127.0.0.1 port=$port dbname=postgres user=relay", '--brokers', $kafka->brokers ]);
$node->emit('t', key => 'k', payload => '"before"');
$node->wait_published;

foreach my $state (qw(XX000 F0000))
{
	print {$to_proxy} "$state\n";
	is(scalar readline $from_proxy, "$state\n", "the relay keeps trying to log in after $state");
	$node->emit('t', key => 'k', payload => qq{"after $state"});
	$node->wait_published;
}
delivered_ok(compare($node, $kafka, 't'), 'it has published each event, in order', rows => 3, published => 3);
is($relay->end('TERM'), 0, 'the same process ends in order');

close $to_proxy or die $!;
waitpid $proxy, 0;
$node->stop;
done_testing;
