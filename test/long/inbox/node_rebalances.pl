# With Platformatic, a member that is killed and replaced causes one rebalance, and no loop of them.
# The members are in test/support/consumers/rebalances.cjs.
#
# needs: kafka typescript
# forms: extension

use strict;
use warnings FATAL => 'all';

use IPC::Run ();
use JSON::PP qw(decode_json);
use List::Util qw(sum);
use Test::More;

use Idem::Cluster;
use Idem::Kafka;

my $rounds = 3;
my $kafka = Idem::Kafka->new;
my $node = Idem::Cluster->start_new('main', preload => 0, conf => "listen_addresses = '127.0.0.1'\n");
$node->value(q{CREATE ROLE service LOGIN; SELECT idem.grant_rights('consumer', 'service');
	CREATE TABLE credit (topic text, n integer); GRANT SELECT, INSERT ON credit TO service});
$kafka->create_topics(['orders'], 6);

# With a name that is not the advertised one, metadata gets a connection of its own, as it does in a cluster.
my $bootstrap = 'localhost:' . $kafka->port;
my @login = (qw(env PGHOST=127.0.0.1 PGUSER=service PGDATABASE=postgres), 'PGPORT=' . $node->port);
my @command = (@login, 'node', 'test/support/consumers/rebalances.cjs', $bootstrap, 'orders', $rounds);
my ($output, $log);

IPC::Run::run(\@command, '>', \$output, '2>', \$log) or die "the members have failed: $log";
my ($rebalances, $events) = @{ decode_json($output) }{qw(rebalances events)};

# One more is allowed, since a commit that has just begun can still end up behind a join.
note "rebalances in each round: @$rebalances";
cmp_ok(sum(@$rebalances), '<=', $rounds + 1, 'each round needs one rebalance') or diag $log;
is($node->value('SELECT count(*), count(DISTINCT n) FROM credit'), "$events|$events", 'each event is applied once');

$node->stop;
done_testing();
