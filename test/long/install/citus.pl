# docs/citus.md, on a coordinator and one worker node: each write, lone statements, an update, a worker node's crash
# and restart, a restore, a move between the forms and an uninstall.  Skipped where Citus is not installed.
#
# needs: kafka psycopg by_name
# forms: extension plain

use strict;
use warnings FATAL => 'all';

use Cwd qw(abs_path);
use IPC::Run ();
use PostgreSQL::Test::Utils;
use Test::More;

use Idem::Citus qw(writes prepare_write);
use Idem::Cluster;
use Idem::Kafka;
use Idem::Readme;
use Idem::Release qw(plain_file install_release set_version_sql);
use Idem::Wait;

my ($share) = run_command([ 'pg_config', '--sharedir' ]);
die 'pg_config names no folder of extensions' unless -d "$share/extension";
plan skip_all => 'Citus is not installed' unless -e "$share/extension/citus.control";

my $is_plain = $ENV{IDEM_PLAIN};
my $libraries = $is_plain ? 'citus' : 'citus, idem';
my $kafka = Idem::Kafka->new;
$kafka->create_topic($_, 1) for qw(t orders);
my ($coordinator, $worker) = map { Idem::Cluster->start_new($_, extension => 0, kafka => $kafka, conf => <<"END") }
shared_preload_libraries = '$libraries'
citus.node_conninfo = 'sslmode=disable'
citus.shard_count = 1
END
  qw(coordinator worker);
my $host = $coordinator->host;
my $folder = PostgreSQL::Test::Utils::tempdir();
my ($set_up) = blocks('Set up the coordinator', 'sql');
my $order = q{INSERT INTO orders VALUES (1, 'k')};
my $orders = q{CREATE TABLE orders (tenant integer, key text); SELECT create_distributed_table('orders', 'tenant');};
my %calls = (
	claim => q{(idem_try_insert('1', gen_random_uuid(), idem_hash('{}'))).outcome},
	event => q{outbox_emit('t', 'k', 'e', '{}')},
	inbox => q{inbox_apply('c', gen_random_uuid())});
# With these tables, COMMIT fails on the coordinator after the worker node has had its turn.
my $doom = 'CREATE TEMP TABLE a (n int PRIMARY KEY) ON COMMIT DELETE ROWS; CREATE TEMP TABLE b (n int REFERENCES a)';
my $database = 'postgres';

sub value { my ($sql) = @_; return $coordinator->value($sql, $database) }

# Runs a script as idem's owner, and returns its warnings.  After 55P03, it runs it again, as the manual says.
sub as_owner
{
	my ($sql) = @_;
	my $result = wait_until('no lock is in the way', sub {
		my $tried = $coordinator->try(($is_plain ? "\\connect - idem_owner\n" : '') . $sql, $database);
		return $tried->{sqlstate} ne '55P03' && $tried;
	});

	die $result->{error} if $result->{sqlstate};
	return $result->{error};
}

# What a script prints as warnings and errors, as the application's role.
sub complaints { my ($sql) = @_; return ($coordinator->psql($database, "SET ROLE app; $sql"))[2] }

sub is_missing { return value(q{SELECT value FROM idem.metrics WHERE name = 'idem_citus_setup_missing'}) }

# The orders that stay when the COMMIT of these statements fails.
sub orders_left
{
	my ($sql) = @_;

	value('DELETE FROM orders');
	my $error = $coordinator->try("BEGIN; $sql; $doom; COMMIT", $database)->{error};
	die "COMMIT did not fail as planned: $error" unless $error =~ /unsupported ON COMMIT/;
	return value('SELECT count(*) FROM orders');
}

sub atomic_ok
{
	my ($when) = @_;

	return is(orders_left("SELECT $calls{claim}; $order") . ' ' . is_missing(), '0 0', "$when: atomic, and no alert");
}

sub refused_ok
{
	my ($when) = @_;

	value('DELETE FROM orders');
	like($coordinator->try("INSERT INTO orders VALUES (1, $calls{$_})", $database)->{error},
		qr/55000: .* do not commit atomically/, "$when: $_ is refused")
	  for sort keys %calls;
	return is(value('SELECT count(*) FROM orders') . ' ' . is_missing(), '0 1', "$when: no order, and an alert");
}

sub form_cluster
{
	($database) = @_;

	for my $node ($worker, $coordinator)
	{
		$node->value("CREATE DATABASE $database") if $database ne 'postgres';
		$node->value("ALTER DATABASE $database OWNER TO idem_owner") if $is_plain;
		$node->safe_psql($database, 'CREATE EXTENSION citus');
	}
	value("SELECT citus_set_coordinator_host('$host', @{[ $coordinator->port ]})");
	return value("SELECT citus_add_node('$host', @{[ $worker->port ]})");
}

sub check_install
{
	form_cluster('postgres');
	value('CREATE ROLE app LOGIN; CREATE ROLE backup LOGIN');
	is(as_owner($is_plain ? $coordinator->plain_sql : 'CREATE EXTENSION idem'), '', 'the install');
	as_owner(<<"END");
$orders
GRANT ALL ON orders TO app, backup;
SELECT idem.grant_rights('application', 'app'), idem.grant_rights('consumer', 'app');
SELECT idem.grant_rights('backup', 'backup');
END
	$is_plain ? atomic_ok('after the file alone') : refused_ok('before the setup');
	is(as_owner($set_up), '', 'the setup, and again') for 1, 2;
	is(as_owner($coordinator->plain_sql), '', 'the file runs again, without a warning') if $is_plain;
	is(value('SELECT count(*) FROM idem.extra_rights()'), 0, 'no role has extra rights');
	$coordinator->start_relay($database);
	return atomic_ok('after the setup');
}

sub check_writes
{
	my $session = $coordinator->session;

	is(orders_left($order), 1, 'the control, without idem, still has one phase');
	for my $calls (writes())
	{
		my $write = prepare_write($session, $calls);
		my @shapes = ("$write; $order", "$order; $write", "SAVEPOINT s; $write; ROLLBACK TO s; $write; $order");

		is(join(' ', map { orders_left($_) } @shapes), '0 0 0', "atomic: $write");
	}
	$session->quit;
	is(complaints("BEGIN; SELECT $calls{$_}; $order; COMMIT"), '', "$_: no warning") for sort keys %calls;
	return is(value('SELECT count(*) FROM orders'), 3, 'and the orders commit');
}

sub check_lone_statements
{
	value(<<'END');
DELETE FROM orders;
CREATE TABLE clash (n integer UNIQUE INITIALLY DEFERRED);
CREATE FUNCTION clash() RETURNS text LANGUAGE plpgsql AS $$ BEGIN INSERT INTO clash VALUES (1), (1); RETURN ''; END $$;
END
	for my $statement (
		(map { "INSERT INTO orders VALUES (1, $calls{$_} || clash())" } sort keys %calls),
		q{INSERT INTO orders SELECT 1, clash() FROM idem_try_insert('p', 'lone', sha256('')) WHERE run},
		"WITH placed AS ($order RETURNING key) SELECT $calls{event}, clash() FROM placed")
	{
		is($coordinator->try($statement)->{sqlstate} . ' ' . value('SELECT count(*) FROM orders'),
			'23505 0', $statement);
	}
	return value('DROP FUNCTION clash; DROP TABLE clash');
}

sub check_calls_on_worker
{
	my $on_worker = 'FROM orders WHERE tenant = 1';

	value($order);
	if ($is_plain)
	{
		return like(complaints("SELECT $calls{inbox} $on_worker"), qr/does not exist/, 'a worker node lacks idem');
	}
	$worker->safe_psql($database, q{SET citus.enable_ddl_propagation = off;
		SELECT idem.grant_rights('application', 'app'), idem.grant_rights('consumer', 'app')});
	like(complaints("SELECT $calls{$_} $on_worker"), qr/ERROR: .* on a Citus worker node/, "$_: a worker node refuses")
	  for sort keys %calls;
	$worker->set('idem.allow_citus_worker' => 'on');
	is(complaints("SELECT $calls{inbox} $on_worker"), '', 'no error where the worker node is meant');
	is($worker->value('SELECT count(*) FROM idem.inbox'), 1, 'only that id is in its own inbox');
	return is($worker->try($set_up)->{sqlstate}, '55000', 'it refuses the setup');
}

# An effect and a settle have both written to the worker node when it crashes.
sub check_crash
{
	my $locker = $coordinator->session;
	local @ENV{qw(PGHOST PGPORT PGUSER PYTHONPATH)} = ($host, $coordinator->port, 'app', 'clients/python');
	my $service = IPC::Run::start(
		[ qw(setpriv --pdeathsig KILL python3 -B test/support/consumers/citus.py), $kafka->brokers ],
		'<', '/dev/null', '>', "$folder/service", '2>&1');
	delete $ENV{PGUSER};

	value('DELETE FROM orders');
	$locker->query('SELECT pg_advisory_lock(1)');
	value(q{SELECT outbox_emit('orders', 'k', 'e', '{}')});
	value(q{SELECT idem_schedule('p', 'sms', 'sms', namespace => 'citus')});
	wait_until('both wait', sub { return $locker->query('SELECT count(*) FROM pg_locks WHERE NOT granted') == 2 });
	$worker->stop('immediate');
	$locker->quit;
	$worker->start;
	wait_until('both have written', sub { return $worker->value('SELECT count(*) FROM orders') >= 2 });
	$service->kill_kill;
	$coordinator->leave($database);

	my $said = slurp_file("$folder/service");
	like($said, qr/^.*$_.*XX000/m, "$_ has met the internal error") for qw(orders sms);
	is(value('SELECT key FROM orders ORDER BY key'), "effect\nsettle", 'each has taken effect once');
	is(scalar(() = $said =~ /^sent$/mg), 1, 'the call was made once');
	return is(value(q{SELECT state FROM idem.idempotency WHERE operation = 'sms'}), 'COMPLETED', 'and is completed');
}

sub check_bulk_inserts
{
	value(q{ALTER TABLE orders ADD CONSTRAINT shut_down
		CHECK (key <> 'shut down' OR pg_terminate_backend(pg_backend_pid()))});
	for my $write (qw(unnest copy))
	{
		for my $case (qw(between_messages during_call during_insert))
		{
			value('DELETE FROM orders');
			my $said = run_bulk_insert($write, $case);

			like($said, qr/XX000.*^done$/ms, "$write, $case: the service goes on after the internal error");
			is(value("SELECT count(*) FROM orders WHERE key = '$case'"), 2, 'and has written its two rows once');
		}
		is(value("SELECT state FROM idem.idempotency WHERE operation = '$write'"), 'COMPLETED', "$write: the call");
	}
	return value('ALTER TABLE orders DROP CONSTRAINT shut_down');
}

# Runs a case of citus_bulk.py, restarts the worker node if it asks for that, and returns its output.
sub run_bulk_insert
{
	my @arguments = @_;
	my ($input, $said) = ('', '');
	local @ENV{qw(PGHOST PGPORT PGUSER PYTHONPATH)} = ($host, $coordinator->port, 'app', 'clients/python');
	my $service = IPC::Run::start([ qw(python3 -B test/support/consumers/citus_bulk.py), @arguments ],
		'<', \$input, '>&', \$said, IPC::Run::timeout($Idem::Wait::deadline));

	$service->pump while $service->pumpable && $said !~ /^(restart|done|Traceback)/m;
	if ($said =~ /^restart/m)
	{
		$worker->restart;
		$input = "\n";
	}
	$service->finish;
	return $said;
}

sub check_health
{
	$coordinator->wait_published;
	is(as_owner('CALL idem_sweep(); SELECT idem_health()'), '', 'the relay, the sweep and the health check work');
	like($coordinator->try(q{BEGIN; DROP TRIGGER idem_citus_join ON idem.inbox_attempt;
		SELECT create_distributed_table('idem.inbox_attempt', 'event_id'); SELECT idem_health()})->{error},
		qr/ID007: table idem.inbox_attempt is distributed/, 'the last fails if a table of idem is distributed');
	return $coordinator->stop_relay($database);
}

sub check_restore
{
	my $records = value('SELECT count(*) FROM idem.idempotency');
	my ($export) = blocks('Restore or remove idem', 'sh');
	local @ENV{qw(PGHOST PGPORT)} = ($host, $coordinator->port);

	command_ok([ 'sh', '-c', "$export pg_dump -Fc -U backup --enable-row-security -f $folder/dump" ],
		'a backup role dumps it');
	form_cluster('shop');
	command_ok([ 'sh', '-c', "$export pg_restore -d shop $folder/dump" ], 'the dump is restored');
	is(value('SELECT count(*) FROM idem.idempotency'), $records, 'with its records');
	value(q{SELECT create_distributed_table('orders', 'tenant')});
	refused_ok('after a restore');
	as_owner($set_up);
	return atomic_ok('after a restore');
}

sub check_uninstall
{
	as_owner($is_plain ? 'SELECT idem.uninstall()' : blocks('Restore or remove idem', 'sql'));
	is(value(q{SELECT to_regnamespace('idem')}), '', "$database: idem is removed");
	return;
}

sub check_update
{
	$is_plain
	  ? as_owner("SET citus.enable_ddl_propagation = off;\n" . plain_file('0.9.0'))
	  : install_release($coordinator, '0.9.0', $database);
	value(q{CREATE TABLE idem.citus_commit (); SELECT citus_add_local_table_to_metadata('idem.citus_commit')});
	if ($is_plain)
	{
		my $refusal = $coordinator->try("\\connect - idem_owner\n" . $coordinator->plain_sql, $database)->{error};
		my ($remedy) = $refusal =~ /belongs to another role.*?HINT: .*? run: (\N*)/s or die "no hint: $refusal";

		value($remedy);
	}
	else
	{
		$worker->value(set_version_sql('0.9.0'), $database);
	}
	as_owner($is_plain ? $coordinator->plain_sql : 'ALTER EXTENSION idem UPDATE');
	is(orders_left("SELECT $calls{claim}; $order"), 0, 'atomic after an update from the setup of 0.9.0');
	is(is_missing(), $is_plain ? 0 : 1, 'only with the extension, the metric asks for the call');
	as_owner($set_up);
	return atomic_ok('after an update');
}

sub check_move
{
	my $move = abs_path('sql/plain/move.sql');

	append_to_file("$folder/idem-plain.sql", $coordinator->plain_sql);
	value("CREATE ROLE shop_owner; ALTER DATABASE $database OWNER TO shop_owner");
	for my $form (qw(plain extension))
	{
		$coordinator->safe_psql($database, "\\cd $folder\n\\set to $form\n\\set owner shop_owner\n\\i $move");
		atomic_ok("after a move to $form");
	}
	return;
}

$coordinator->set('citus.local_hostname' => $host);
check_install();
check_writes();
check_lone_statements();
check_calls_on_worker();
check_crash();
check_bulk_inserts();
check_health();
check_restore();
check_uninstall();
check_update();
check_move() unless $is_plain;
check_uninstall();

done_testing();
