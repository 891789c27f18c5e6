# The plain file as a step of each deployment: beside pg_dump, beside other runs of itself, and after a rollback.
#
# forms: plain

use strict;
use warnings FATAL => 'all';

use IPC::Run ();
use PostgreSQL::Test::Utils;
use Test::More;

use Idem::Cluster;
use Idem::Release qw(plain_file);
use Idem::Wait;

my %file = map { $_ => plain_file($_) } qw(0.4.0 0.5.0);
my $node = Idem::Cluster->start_new('main', plain => 1, extension => 0, conf => "fsync = off\n");
local @ENV{qw(PGHOST PGPORT)} = ($node->host, $node->port);
my $today = $node->plain_sql;
my ($version) = $today =~ /\A-- idem (\S+)/;
my $later = (run_command([qw(sql/plain/build 99.0.0 public)]))[0];
my $shown_version = q{SELECT labels ->> 'version' FROM idem.metrics WHERE name = 'idem_library_info'};
$node->value('CREATE ROLE watcher IN ROLE pg_monitor');

beside_dumps();
repairs_views();
beside_other_runs();
after_rollback();
$node->stop;
done_testing;

sub owner { my ($sql) = @_; return $node->try("SET ROLE idem_owner;\n$sql", 'shop') }

sub gives
{
	my ($sql, $wanted, $name) = @_;
	my $result = owner($sql);

	return is($result->{sqlstate} || $result->{output}, $wanted, $name) || diag substr $result->{error}, 0, 1000;
}

sub new_shop
{
	my ($sql) = @_;

	$node->value($_) foreach 'DROP DATABASE IF EXISTS shop WITH (FORCE)', 'CREATE DATABASE shop OWNER idem_owner';
	$node->safe_psql('shop', "SET ROLE idem_owner;\n$sql");
	return;
}

sub dump_of_shop { return (run_command([qw(pg_dump shop)]))[0] =~ s/^\\(?:un)?restrict .*//gmr }

# Runs something while a pg_dump, which has all its locks, can't write because nobody reads its output.
sub during_dump
{
	my ($work) = @_;
	delete local $ENV{PGAPPNAME};
	open my $dump, '-|', qw(pg_dump shop) or die "pg_dump: $!";

	defined readline $dump or die 'pg_dump has printed nothing';
	$work->($node->value(q{SELECT pid FROM pg_stat_activity WHERE application_name = 'pg_dump'}) || die 'pg_dump has ended');
	my @rest = readline $dump;
	close $dump or die 'pg_dump has failed';
	wait_until('pg_dump has disconnected', sub { return !$node->value(q{SELECT count(*) FROM pg_stat_activity WHERE application_name = 'pg_dump'}) });
	return;
}

sub names_holder
{
	my ($relation, $pid, $name) = @_;

	return like(owner($today)->{error}, qr/55P03: could not lock \Q$relation\E\nDETAIL:  Process $pid \(pg_dump\) holds \Q$relation\E /, $name);
}

sub beside_dumps
{
	foreach my $release (sort keys %file)
	{
		new_shop($file{$release});
		during_dump(sub { names_holder('idem.dead_letter', @_, "from $release, a table has to change: the error names it and the dump") });
	}
	gives("$today $shown_version", $version, 'the update passes after the dump');
	during_dump(sub { gives($today, '', 'the same version runs during a dump') });

	new_shop(dump_of_shop()) foreach 1 .. 2;
	during_dump(sub {
		gives($today, '', 'also in a database that was restored twice');
		gives($later, '', 'and so does an update');
	});
	is($node->safe_psql('shop', "SET ROLE watcher; $shown_version"), '99.0.0', 'monitoring sees the new version');

	new_shop("$today ALTER TABLE idem.outbox ALTER event_id DROP DEFAULT");
	during_dump(sub { names_holder('idem.outbox', @_, 'the repair of a table names it and the dump') });
	return;
}

sub repairs_views
{
	new_shop($today);
	my $intact = dump_of_shop();

	gives(<<"END", '', 'the file runs over views that were changed or dropped');
CREATE OR REPLACE VIEW idem.hash_keys AS SELECT key_id, created_at FROM idem.hash_key WHERE false;
ALTER VIEW idem.unresolved SET (security_invoker);
DROP VIEW idem.relay_status CASCADE;
$today
END
	return ok(dump_of_shop() eq $intact, 'and repairs them');
}

sub owners_session
{
	my $session = $node->session('shop');

	$session->query('SET ROLE idem_owner');
	return $session;
}

# The SQLSTATEs of two runs that begin before a first one commits, and wait longer than the file would for a table.
sub overlapping
{
	my ($isolation) = @_;
	my ($first, @others) = map { owners_session() } 1 .. 3;

	$first->query("BEGIN; $today");
	foreach my $other (@others)
	{
		$other->query("SET default_transaction_isolation = '$isolation'; SET search_path = idem, public; SELECT to_regproc('idem.plain_version')");
		$other->send($today);
	}
	wait_until('the others have waited, or given up', sub {
		return (grep { $_->answered } @others)
		  || $node->value(q{SELECT count(*) FROM pg_locks WHERE waitstart < clock_timestamp() - interval '300 ms'}) == @others;
	});
	$first->query('COMMIT');
	my @states = map { $_->answer->{sqlstate} || 'ok' } @others;
	$_->quit foreach $first, @others;
	return "@states";
}

sub beside_other_runs
{
	foreach my $start ([ 'an empty database', '' ], [ '0.5.0', $file{'0.5.0'} ])
	{
		my ($name, $sql) = @$start;

		new_shop($sql);
		is(overlapping('read committed'), 'ok ok', "$name: runs at once all succeed");
		gives($shown_version, $version, "$name: the version is installed");
		new_shop($sql);
		is(overlapping('repeatable read'), '40001 40001', "$name: a snapshot from before the first run's commit is refused");
		gives("BEGIN ISOLATION LEVEL REPEATABLE READ; $today COMMIT; $shown_version", $version, "$name: the retry succeeds");
	}

	my $before = dump_of_shop();
	is(overlapping($_), 'ok ok', "the same version, $_: runs at once all succeed") foreach 'read committed', 'repeatable read', 'serializable';
	ok(dump_of_shop() eq $before, 'and change nothing');

	my $first = owners_session();
	$first->query("BEGIN; $today");
	like(owner("SET lock_timeout = '10ms'; $today")->{error}, qr/55P03: another run.*\nDETAIL:  Process ${\ $first->pid} /,
		"the caller's own lock_timeout ends the wait");
	$first->quit;
	return;
}

sub after_rollback
{
	new_shop("$later DROP VIEW idem.hash_keys");
	my $before = dump_of_shop();
	my $settings = q{SELECT name, setting FROM pg_settings ORDER BY name;};
	my $begin = q{BEGIN; SET client_min_messages = warning; SET lock_timeout = '7s';};
	my $result = owner("$begin $today $settings COMMIT");

	is($result->{sqlstate}, '', 'the file succeeds over a newer install');
	like($result->{error}, qr/NOTICE: .*idem 99\.0\.0, which is newer than \Q$version\E/, 'with a notice');
	is($result->{output}, owner("$begin DO 'BEGIN END'; $settings COMMIT")->{output}, "and leaves the caller's settings");
	return ok(dump_of_shop() eq $before, 'and the database as they were');
}
