# idem.setup_citus without Citus, and with a mock of its catalogs: the metric, the guards, and that each write reaches
# the table that forces two-phase commit.  citus has the real one.
#
# forms: extension plain

use strict;
use warnings FATAL => 'all';

use List::Util qw(uniq);
use Test::More;

use Idem::Citus qw(writes prepare_write);
use Idem::Cluster;
use Idem::Readme;

# idem knows Citus's library by that setting.
my $node = Idem::Cluster->start_new('main', preload => 0, conf => "citus.version = mock\ntrack_functions = all\n");
my $as_owner = $node->{plain} ? 'SET ROLE idem_owner;' : '';
my $set_up = $as_owner . (blocks('Set up the coordinator', 'sql'))[0];
my $triggers = q{SELECT count(*) FROM pg_trigger WHERE tgfoid = 'idem.citus_join'::regproc};
my $emit = q{SELECT FROM outbox_emit('t', 'k', 'e', '{}')};

sub is_missing
{
	return $node->value(q{SET ROLE pg_monitor; SELECT value FROM idem.metrics WHERE name = 'idem_citus_setup_missing'});
}

# The SQLSTATEs of claims, events and inbox ids, each on its fast and its other path.
sub outcomes
{
	my @writes = (
		q{SELECT idem_try_insert('p', 'k', sha256(''))},
		q{SELECT idem_schedule('p', 'k', 'sms', retention => '1 d')},
		q{SELECT idem_try_insert_many('p', ARRAY['k'::text], ARRAY[sha256('')])},
		$emit,
		q{INSERT INTO idem.outbox (topic, payload) VALUES ('t', '{}')},
		q{SELECT inbox_apply('c', 'a')},
		q{SELECT inbox_apply_ordered('c', '{a}', '{t}', '{k}')});

	return join ' ', uniq map { $node->try("$as_owner BEGIN; $_; ROLLBACK")->{sqlstate} || 'written' } @writes;
}

$node->value($set_up);
is($node->value("SELECT ($triggers), to_regclass('idem.citus_commit')"), '0|', 'without Citus, it adds nothing');
is(is_missing(), '', 'and there is no metric');
is(outcomes(), 'written', 'and no refusal');

$node->value(<<'END');
SET allow_system_table_mods = on;
CREATE EXTENSION tcn;
UPDATE pg_extension SET extname = 'citus' WHERE extname = 'tcn';
CREATE TABLE pg_catalog.pg_dist_local_group AS SELECT 0 AS groupid;
CREATE TABLE pg_catalog.pg_dist_node AS SELECT 0 AS groupid;
CREATE TABLE pg_catalog.pg_dist_partition (logicalrelid regclass PRIMARY KEY);
GRANT SELECT ON pg_dist_local_group, pg_dist_node, pg_dist_partition TO PUBLIC;
CREATE FUNCTION pg_catalog.citus_add_local_table_to_metadata(regclass) RETURNS void
	LANGUAGE SQL SECURITY DEFINER AS 'INSERT INTO pg_dist_partition VALUES ($1)';
END
is(is_missing() . ' ' . outcomes(), '0 written', 'a single node needs no setup');
$node->value('INSERT INTO pg_dist_node VALUES (1)');
is(is_missing(), 1, 'with a worker node, the metric asks for it');
like($node->value(blocks('What to alert on', 'sql')), qr/^idem_citus_setup_missing\|1\|$/m, 'as does the alert query');
is($node->try('SELECT idem_health()')->{sqlstate}, '', 'but not idem_health');
is(outcomes(), '55000', 'writes are refused');
my ($remedy) = $node->try($emit)->{error} =~ /do not commit atomically.*?HINT: .*? run: (\N*)/s or die 'no hint';

my $session = $node->session;
$session->query('BEGIN; LOCK idem.outbox IN ROW EXCLUSIVE MODE');
is($node->try($set_up)->{sqlstate}, '55P03', 'it gives way to an open transaction');
$session->query('ROLLBACK');
$node->value("CREATE ROLE service; $as_owner ALTER DEFAULT PRIVILEGES GRANT ALL ON TABLES TO service");
$node->value($as_owner . $remedy);
is($node->value(q{SELECT has_table_privilege('service', 'idem.citus_commit', 'REFERENCES, TRIGGER')}),
	'f', 'default privileges let no role attach a trigger to its table');
is(is_missing(), 0, "the error's hint sets it up");
is(outcomes(), 'written', 'and ends the refusals');

$node->value('UPDATE pg_dist_local_group SET groupid = 1');
is(outcomes(), '55000', 'a worker node refuses writes');
if ($node->{plain})
{
	my ($allow) = $node->try($emit)->{error} =~ /on a Citus worker node.*?HINT: .*? run: (\N*)/s or die 'no hint';

	$node->value($as_owner . $allow);
}
else
{
	$node->value('ALTER DATABASE postgres SET idem.allow_citus_worker = on');
}
is(outcomes(), 'written', 'unless it is meant');
$node->value('UPDATE pg_dist_local_group SET groupid = 0');

foreach my $damage ('DELETE FROM pg_dist_partition', 'DROP TRIGGER idem_citus_join ON idem.dead_letter',
	'ALTER TABLE idem.inbox DISABLE TRIGGER idem_citus_join')
{
	$node->value($damage);
	is(is_missing(), 1, "noticed: $damage");
	$node->value($set_up);
	is(is_missing() . ' ' . $node->value($triggers), '0 6', 'and repaired by another call');
}

my $has_joined = q{SELECT count(*) FROM pg_locks
	WHERE pid = pg_backend_pid() AND relation = 'idem.citus_commit'::regclass AND mode = 'RowExclusiveLock'};
foreach my $calls (writes())
{
	my $write = prepare_write($session, $calls);

	$session->query("BEGIN; $write");
	is($session->query($has_joined), 1, $write);
	$session->query('ROLLBACK');
}
$session->quit;

if ($node->{plain})
{
	$node->value('DELETE FROM pg_dist_partition');
	is(outcomes(), '55000', "with the triggers but without Citus's metadata, as after a restore, writes are refused");
	$node->value($as_owner . $node->plain_sql);
	is(is_missing() . ' ' . outcomes(), '0 written', 'the file does the setup');
	is($node->value("$as_owner SELECT FROM idem.uninstall(); SELECT to_regnamespace('idem') IS NULL"),
		't', 'idem.uninstall() removes the table too');
}
else
{
	my $checks = q{SELECT count(*) FROM pg_stat_xact_user_functions WHERE funcname = 'outbox_valid'};
	my $namesake = 'CREATE OR REPLACE TRIGGER idem_citus_join BEFORE INSERT ON idem.%s EXECUTE FUNCTION citus_join()';

	is($node->safe_psql('postgres', "BEGIN; $emit; $checks"), 0, 'an event is still written directly');
	$node->value(q{CREATE FUNCTION citus_join() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN RAISE 'fired'; END $$});
	is($node->try(sprintf $namesake, 'outbox')->{sqlstate}, '0A000', "a user's trigger with the same names is refused");
	$node->alter(sprintf $namesake, $_) foreach qw(outbox idempotency);
	like($node->try($emit)->{error}, qr/fired/, 'if it is forced on the outbox, it fires');
	is($node->try(q{SELECT idem_try_insert('p', 'k', sha256(''))})->{sqlstate}, '55000', 'and it stops claims');
}

done_testing();
