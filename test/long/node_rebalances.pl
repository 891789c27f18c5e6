# With both versions of Platformatic, a member that is killed and replaced causes one rebalance, and no loop of them.
# The members are in test/consumers/rebalances.cjs.

use strict;
use warnings FATAL => 'all';

use IPC::Run ();
use JSON::PP qw(decode_json);
use List::Util qw(sum);
use Test::More;

use Idem::Cluster;
use Idem::Kafka;
use Idem::Node qw(node_for platformatic2_or_skip);

my $rounds = 3;
my @clients = ('platformatic', platformatic2_or_skip());
my $kafka = Idem::Kafka->new;
my $node = Idem::Cluster->start_new('main', preload => 0, conf => "listen_addresses = '127.0.0.1'\n");
$node->value(q{CREATE ROLE service LOGIN; SELECT idem.grant_rights('consumer', 'service');
	CREATE TABLE credit (topic text, n integer); GRANT SELECT, INSERT ON credit TO service});
$kafka->create_topics(\@clients, 6);

# With a name that is not the advertised one, metadata gets a connection of its own, as it does in a cluster.
my $bootstrap = 'localhost:' . $kafka->port;
my @login = (qw(env PGHOST=127.0.0.1 PGUSER=service PGDATABASE=postgres), 'PGPORT=' . $node->port);

foreach my $client (@clients)
{
	my @command = (@login, node_for($client), 'test/consumers/rebalances.cjs', $client, $bootstrap, $client, $rounds);
	my ($output, $log);

	IPC::Run::run(\@command, '>', \$output, '2>', \$log) or die "$client has failed: $log";
	my ($rebalances, $events) = @{ decode_json($output) }{qw(rebalances events)};

	# One more is allowed, since a commit that has just begun can still end up behind a join.
	note "$client: rebalances in each round: @$rebalances";
	cmp_ok(sum(@$rebalances), '<=', $rounds + 1, "$client needs one rebalance in each round") or diag $log;
	is($node->value("SELECT count(*), count(DISTINCT n) FROM credit WHERE topic = '$client'"),
		"$events|$events", 'and applies each event once');
}

$node->stop;
done_testing();
