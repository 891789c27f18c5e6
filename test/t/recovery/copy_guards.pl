# In a dump or a clone, no claim hands out a call, and the resume keeps the original's retentions and privacy.  The
# daily sweep waits in a copy, on a subscriber, and after a jump of the clock.
#
# needs: kafka
# forms: extension plain

use strict;
use warnings FATAL => 'all';

use PostgreSQL::Test::Utils;
use Test::More;

use Idem::Clock;
use Idem::Cluster;
use Idem::Mock;
use Idem::Wait;

my $DAYS = 86_400;
my @CLAIMS = (q{idem_claim_stale('pay')}, q{idem_claim_due('pay', NULL)}, q{idem_claim_newest('pay')});

my $node = Idem::Cluster->start_new('main', extension => 0, databases => '',
	conf => "fsync = off\nwal_level = logical\nmax_wal_senders = 4\nmax_replication_slots = 4\n");
my $is_plain = $node->{plain};
my $owner = $is_plain ? 'idem_owner' : $node->value('SELECT current_user');
my $clock = Idem::Clock->new;

$node->{kafka} = Idem::Mock->new('t', 1);
$node->value($_) foreach 'CREATE ROLE shop', 'CREATE ROLE dana', 'CREATE ROLE visitor', 'CREATE DATABASE shop';
$node->install('shop');
$node->safe_psql('shop', <<'END');
SELECT idem.grant_rights('application', 'shop'), idem.grant_rights('operator', 'dana');
SELECT FROM idem_schedule('p', 'refund-7', 'pay');
SELECT idem_complete('p', 'k', attempt, 201, '{"token": 1}'::jsonb) FROM idem_try_insert('p', 'k', sha256(''));
INSERT INTO idem.outbox_once VALUES ('expired', gen_random_uuid(), sha256('1'), '2001-01-01');
END

check_claims();
check_restore_without_privileges();
check_retentions();
check_short_retentions() unless $is_plain;
check_sweeps();
$node->stop;
done_testing;

sub as
{
	my ($role, $database, $sql) = @_;

	return $node->try(qq{SET ROLE "$role"; $sql}, $database);
}

sub restore
{
	my ($database, @options) = @_;
	my ($dump) = run_command([ 'pg_dump', @options, $node->connstr('shop') ]);

	$node->value(qq{CREATE DATABASE $database OWNER "$owner"});
	$node->safe_psql($database, qq{SET ROLE "$owner";\n$dump});
	return;
}

sub clone
{
	my ($database) = @_;

	# With the default strategy, a crash before the next checkpoint can leave the indexes of unlogged tables zeroed.
	$node->value("CREATE DATABASE $database TEMPLATE shop STRATEGY file_copy");
	return;
}

# The clone's template has never published, so its only sign is the age of the call's row, which a claim would change.
sub check_claims
{
	restore('restored');
	clone('cloned');
	foreach my $database (qw(restored cloned))
	{
		is(as('shop', $database, "SELECT run FROM $_")->{sqlstate}, '55000', "$database: $_ refuses") foreach @CLAIMS;
		is(as('shop', $database, q{SELECT count(*) FROM idem_claim_stale('other')})->{output},
			0, "$database: a poll that finds nothing is no error");
		is(as('dana', $database, 'SELECT idem_resume()')->{sqlstate}, '', "$database: an operator resumes it");
		is(as('shop', $database, "BEGIN; SELECT run FROM $_; ROLLBACK")->{output},
			't', "$database: then $_ has the call") foreach @CLAIMS;
	}

	my $worker = $node->session('restored');
	$worker->query('SET ROLE shop; BEGIN; SELECT idem_copy_reason()');
	$node->safe_psql('restored', q{SELECT idem_pause(reason => 'restored from a backup')});
	is($worker->query("SELECT run FROM $CLAIMS[0]; ROLLBACK"), 't', 'a worker that has just asked gets no error');
	is($worker->try("SELECT run FROM $CLAIMS[0]")->{sqlstate}, '55000', "but the runbook's pause stops the next claim");
	$worker->quit;
	return;
}

sub check_restore_without_privileges
{
	my $read = q{SELECT convert_from(body, 'UTF8') FROM idem_lookup('p', 'k')};

	restore('opened', '--no-acl', '--no-owner');
	as($owner, 'opened', 'SELECT idem_resume()');
	is(as('visitor', 'opened', $read)->{sqlstate}, '42501',
		'after a restore without privileges, nobody reads responses');
	as($owner, 'opened', q{SELECT idem.grant_rights('application', 'shop')});
	is(as('shop', 'opened', $read)->{output}, '{"token": 1}', 'until it is given its rights');

	restore('structure', '--schema-only', '--no-acl', '--no-owner');
	as($owner, 'structure', 'SELECT idem_resume()');
	is(as('visitor', 'structure', $read)->{sqlstate}, '42501', 'nor after a restore of the schema alone');

	clone('granted');
	as($owner, 'granted', 'GRANT EXECUTE ON FUNCTION idem_health TO PUBLIC; SELECT idem_resume()');
	is($node->safe_psql('granted', q{SELECT has_function_privilege('visitor', 'idem_health'::regproc, 'EXECUTE')}),
		't', 'a grant to PUBLIC that was made by hand stays');
	return;
}

sub retentions
{
	my ($database) = @_;

	return $node->safe_psql($database,
		q{SELECT extract(epoch FROM idem.setting('record_retention')::interval)::integer / 86400,
			idem.setting('inbox_retention')});
}

sub check_retentions
{
	$node->safe_psql('shop', $is_plain
		? q{INSERT INTO idem.settings VALUES ('record_retention', '30d'), ('inbox_retention', '-1')}
		: q{ALTER DATABASE shop SET idem.record_retention = '30d'; ALTER DATABASE shop SET idem.inbox_retention = -1});
	$node->safe_psql('shop', <<~'SQL');
		CALL idem_sweep();
		INSERT INTO idem.outbox_once VALUES ('expired', gen_random_uuid(), sha256('1'), '2001-01-01')
		SQL
	restore('kept');
	unless ($is_plain)
	{
		clone('accepted');
		$node->safe_psql('kept', 'CALL idem_sweep()');
		my $refusal = as('dana', 'kept', 'SELECT idem_resume()');
		is($refusal->{sqlstate}, '55000', 'a dump without the settings is not resumed, not even after a sweep');
		my ($alter) = $refusal->{error} =~ /HINT: .*? run: (ALTER .*;) Then/ or die $refusal->{error};
		$node->safe_psql('kept', $alter);

		$refusal = as('dana', 'accepted', 'SELECT idem_resume()');
		is($refusal->{sqlstate}, '55000', 'nor is a clone');
		my ($accept) = $refusal->{error} =~ /HINT: .* run: (UPDATE .*;)/ or die $refusal->{error};
		$node->safe_psql('accepted', $accept);
		is(as('dana', 'accepted', 'SELECT idem_resume()')->{sqlstate}, '', 'until the shorter retentions are accepted');
		is(retentions('accepted'), '3|15d', 'which then hold');
	}
	is(as('dana', 'kept', 'SELECT idem_resume()')->{sqlstate}, '', 'the dump is resumed');
	is(retentions('kept'), '30|-1', "with the original's retentions");
	$node->value('ALTER DATABASE shop RESET ALL');
	$node->safe_psql('shop', 'UPDATE idem.installation SET retentions = NULL');
	return;
}

sub check_short_retentions
{
	is($node->try("$_ SET idem.inbox_retention = 30")->{sqlstate}, '22023', "a bare 30 is refused: $_ SET")
	  foreach '', 'ALTER DATABASE kept', 'ALTER ROLE shop', 'ALTER SYSTEM';

	# That is how a dump of an earlier release stores it.
	$node->value(q{SET row_security = off; ALTER DATABASE kept SET idem.inbox_retention = '30'});
	is($node->safe_psql('kept', 'SHOW idem.inbox_retention'), '30min', 'a stored value is not replaced by the default');
	$node->append_conf('postgresql.conf', "idem.record_retention = 30\n");
	$node->restart;
	is($node->value('SHOW idem.record_retention'), '30min', 'nor is one in a file');
	$node->append_conf('postgresql.conf', "idem.record_retention = '3d'\n");
	return;
}

# Whether the daily sweep removes an expired key, when its hour passes while the clock is so many days ahead.
sub sweeps
{
	my ($database, $days) = @_;
	my $offset = -s $node->logfile;

	$clock->set_ahead(($days - 1) * $DAYS);
	$is_plain ? pass_hour_in_plain($database, $days) : pass_hour($database, $days, $offset);
	return $node->safe_psql($database, 'SELECT count(*) FROM idem.outbox_once') == 0;
}

# The launcher keeps the time of the next sweep in memory.  Nothing shows when it has read the clock, so the clock
# alternates between two days until the sweep has begun.
sub pass_hour
{
	my ($database, $days, $offset) = @_;
	my $launcher = wait_until('there is a launcher',
		sub { return $node->value(q{SELECT pid FROM pg_stat_activity WHERE backend_type = 'idem launcher'}) });
	my $turn = 0;

	$node->set('idem.databases' => $database);
	wait_until("the hour of the sweep has passed in $database", sub {
		return 1 if slurp_file($node->logfile, $offset) =~ /idem sweep of database "$database" (?:removed|waits)/;
		$clock->set_ahead(($days - ++$turn % 2) * $DAYS)
		  unless $node->value(q{SELECT count(*) FROM pg_stat_activity WHERE backend_type = 'idem sweep'});
		kill 'USR1', $launcher;
		return 0;
	});
	$node->set('idem.databases' => '');
	return;
}

# As idem-relay does, which has reported on the day before.
sub pass_hour_in_plain
{
	my ($database, $days) = @_;

	$node->safe_psql($database,
		'INSERT INTO idem.relay_report (origin) VALUES (idem.origin()::text) ON CONFLICT DO NOTHING');
	$clock->set_ahead($days * $DAYS);
	my $command = $node->safe_psql($database, 'SELECT idem.relay_sweep_due(false)');
	$node->safe_psql($database, "$command; SELECT idem.relay_sweep_due(true)") if $command;
	return;
}

sub subscribe
{
	my ($database) = @_;
	my $publisher = $node->connstr('shop');

	$node->safe_psql($database, <<~"SQL");
		CREATE SUBSCRIPTION upgrade CONNECTION \$\$$publisher\$\$ PUBLICATION upgrade
		WITH (create_slot = false, slot_name = NONE, copy_data = false, enabled = false)
		SQL
	return;
}

# A job of the operator's, as in pg_cron, leaves replicated records to the publisher, which may claim their keys again.
sub check_own_sweep
{
	my ($database) = @_;
	my $sweep = q{CALL idem_sweep() \g /dev/null
		SELECT count(*) FROM idem.idempotency WHERE idempotency_key = 'k'};

	$clock->set_ahead(40 * $DAYS);
	subscribe($database);
	is($node->safe_psql($database, $sweep), 1, 'CALL idem_sweep() keeps an expired record on a subscriber');
	$node->safe_psql($database, 'DROP SUBSCRIPTION upgrade');
	is($node->safe_psql($database, $sweep), 0, 'and removes it otherwise');
	return;
}

sub check_sweeps
{
	$node->stop;
	$clock->start($node, 0);

	restore('paused');
	ok(!sweeps('paused', 1), 'the daily sweep waits in a copy');
	$node->safe_psql('paused', 'SELECT idem_resume()');
	ok(sweeps('paused', 2), 'until it is resumed');

	# A provider's copy for a blue/green deployment is not known as one.
	$clock->set_ahead(0);
	clone('green');
	$node->safe_psql('green', 'SELECT idem_resume()');
	$node->safe_psql('shop', 'CREATE PUBLICATION upgrade FOR ALL TABLES');
	subscribe('green');
	ok(!sweeps('green', 1), 'it waits on a subscriber');
	$node->safe_psql('green', 'DROP SUBSCRIPTION upgrade');
	ok(sweeps('green', 2), 'until the subscription is dropped');
	check_own_sweep('green');

	ok(!sweeps('shop', 365), 'it waits when the clock has jumped by a year');
	$clock->set_ahead(0);
	is($node->safe_psql('shop', q{SELECT outcome FROM idem_try_insert('p', 'k', sha256(''))}),
		'REPLAY', "so today's key is kept");
	ok(sweeps('shop', 1), 'and it runs again when the clock is back');
	return;
}
