# docs/citus.md, on a coordinator and one worker node.  Skipped where Citus is not installed.

use strict;
use warnings FATAL => 'all';

use PostgreSQL::Test::Utils;
use Test::More;

use Idem::Cluster;
use Idem::Readme;

my ($share) = run_command([ 'pg_config', '--sharedir' ]);
die 'pg_config names no folder of extensions' unless -d "$share/extension";
plan skip_all => 'Citus is not installed' unless -e "$share/extension/citus.control";

my ($coordinator, $worker) = map {
	Idem::Cluster->start_new($_, extension => 0,
		conf => "shared_preload_libraries = 'citus, idem'\ncitus.node_conninfo = 'sslmode=disable'\ncitus.shard_count = 1\n")
} qw(coordinator worker);
my $host = $coordinator->host;

# What a script prints as warnings and errors, as the application's role.
sub complaints
{
	my ($sql) = @_;

	return ($coordinator->psql('postgres', "SET ROLE app; $sql"))[2];
}

$coordinator->set('citus.local_hostname' => $host);
$_->safe_psql('postgres', 'CREATE EXTENSION citus') for $coordinator, $worker;
$coordinator->safe_psql('postgres', <<"EOF_SQL");
SELECT citus_set_coordinator_host('$host', @{[ $coordinator->port ]});
SELECT citus_add_node('$host', @{[ $worker->port ]});
CREATE EXTENSION idem;
CREATE ROLE app LOGIN;
CREATE TABLE orders (tenant integer, key text);
SELECT create_distributed_table('orders', 'tenant');
CREATE TABLE seats (n integer);
GRANT ALL ON orders, seats TO app;
EOF_SQL
$_->safe_psql('postgres', <<'EOF_SQL') for $coordinator, $worker;
SET citus.enable_ddl_propagation = off;
SELECT idem.grant_rights('application', 'app'), idem.grant_rights('consumer', 'app');
EOF_SQL

my %calls = (
	claim => q{idem_try_insert('1', gen_random_uuid(), idem_hash('{}'))},
	event => q{outbox_emit('t', 'k', 'e', '{}')},
	inbox => q{inbox_apply('c', gen_random_uuid())});
my $order = q{INSERT INTO orders VALUES (1, 'k')};
my ($loser, $winner) = map { $coordinator->session } 1, 2;

# The orders that stay when COMMIT fails on the coordinator, after the worker node has had its turn.
sub orders_left
{
	my ($sql) = @_;

	$coordinator->value('DELETE FROM orders');
	$_->query('SET ROLE app; BEGIN ISOLATION LEVEL SERIALIZABLE; INSERT INTO seats SELECT count(*) FROM seats') for $loser, $winner;
	$loser->query($sql);
	$winner->query("SELECT $calls{event}; COMMIT");
	die 'COMMIT had no serialization failure' unless $loser->try('COMMIT')->{sqlstate} eq '40001';
	return $coordinator->value('SELECT count(*) FROM orders');
}

like(complaints("SELECT $calls{$_}"), qr/WARNING: .* do not commit atomically/, "$_: a warning before the setup") for sort keys %calls;
is(orders_left("SELECT $calls{claim}; $order"), 1, 'which is true: an order stays without its record');

$coordinator->safe_psql('postgres', blocks('Set up the coordinator', 'sql'));
for my $name (sort keys %calls)
{
	my $call = "SELECT $calls{$name}";

	is(orders_left("$call; $order"), 0, "$name, then an order: atomic");
	is(orders_left("$order; $call"), 0, "an order, then $name: atomic");
	is(orders_left("SAVEPOINT s; $call; ROLLBACK TO s; $call; $order"), 0, "$name after a savepoint's rollback: atomic");
	is(complaints("BEGIN; $call; $order; COMMIT"), '', "$name: no warning");
	is($coordinator->value('SELECT count(*) FROM orders'), 1, "$name: the order commits");
	like(complaints("$call FROM orders WHERE tenant = 1"), qr/WARNING: .* on a Citus worker node/, "$name: a warning from the worker node");
}
$_->quit for $loser, $winner;

like(complaints("SET citus.log_remote_commands = on; INSERT INTO orders VALUES (2, $calls{event})"),
	qr/PREPARE TRANSACTION/, 'a lone statement has two phases too');

$worker->set('idem.allow_citus_worker' => 'on');
is(complaints("SELECT $calls{inbox} FROM orders WHERE tenant = 1"), '', 'no warning where the worker node is meant');
is($worker->value('SELECT count(*) FROM idem.inbox'), 2, 'both ids are in its own inbox');

$coordinator->value('DELETE FROM idem.outbox');
ok(!$coordinator->try('SELECT idem_health()')->{sqlstate}, 'healthy with idem.citus_commit');
$coordinator->safe_psql('postgres', q{SELECT create_distributed_table('idem.inbox', 'event_id')});
like($coordinator->try('SELECT idem_health()')->{error}, qr/ID007: table idem.inbox is distributed/, 'but not with a distributed inbox');

done_testing();
