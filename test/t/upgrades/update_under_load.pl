# The steps of docs/upgrading.md while applications write, whether their transactions emit, claim or consume first.
# No application fails, publishing goes on, and the plain file locks only the tables that it changes.
# The long form (IDEM_LONG) updates the plain SQL install of each release, and has autovacuum at work throughout.
#
# needs: kafka relay
# forms: both
# release: both:long

use strict;
use warnings FATAL => 'all';

use IPC::Run ();
use PostgreSQL::Test::Utils;
use Test::More;

use Idem::Cluster;
use Idem::Events;
use Idem::Kafka;
use Idem::Readme;
use Idem::Relay;
use Idem::Release qw(plain_releases sample_of plain_file release_source install_release);
use Idem::Wait;

my %changed_tables = (
	'0.3.0' => 'dead_letter idempotency inbox installation outbox paused',
	'0.4.0' => 'dead_letter idempotency inbox installation paused',
	'0.5.0' => 'dead_letter idempotency inbox installation paused',
	'0.6.0' => 'dead_letter idempotency inbox installation paused',
	'0.16.0' => '');
my @releases = sample_of(plain_releases());
my %file = map { $_ => plain_file($_) } @releases;

my $kafka = Idem::Kafka->new;
# With these thresholds, a few seconds of load bring autovacuum to each table again and again.
my $autovacuum = <<'END';
autovacuum = on
autovacuum_naptime = 1s
autovacuum_vacuum_insert_threshold = 10
autovacuum_vacuum_insert_scale_factor = 0
END
my $node = Idem::Cluster->start_new('main', plain => 1, extension => 0,
	conf => "fsync = off\n" . ($ENV{IDEM_LONG} ? $autovacuum : ''));
$node->value('CREATE ROLE shop_owner LOGIN; CREATE ROLE relay LOGIN; ALTER DATABASE postgres OWNER TO shop_owner');
local @ENV{qw(PGHOST PGPORT PGDATABASE)} = ($node->host, $node->port, 'postgres');
my $folder = PostgreSQL::Test::Utils::tempdir();
append_to_file("$folder/idem-plain.sql", $node->plain_sql);
my ($run_file, $one_by_one) = map { s/-d shop/-d postgres/gr }
  map { blocks($_, 'sh') } 'The plain SQL install', 'The plain SQL install of 0.3.0';

my $emit = "SELECT outbox_emit(:topic, pg_backend_pid()::text, 'e', '1');\n";
my $claim = "SELECT idem_try_insert('p', gen_random_uuid()::text, sha256(''));\n";
append_to_file("$folder/emit-first", "BEGIN;\n$emit\\sleep 30 ms\n${claim}COMMIT;\n");
append_to_file("$folder/claim-first", "BEGIN;\n$claim\\sleep 30 ms\n${emit}COMMIT;\n");
my $apply = "SELECT inbox_apply_ordered('c', ARRAY[convert_to(idem_uuid7()::text, 'UTF8')], '{t}', '{k}');\n";
append_to_file("$folder/consume", "BEGIN;\n$apply\\sleep 30 ms\n$claim${emit}COMMIT;\n");

foreach my $version (@releases)
{
	install($version);
	is(locked_tables(), $changed_tables{$version} // 'dead_letter inbox installation paused',
		"$version: the file locks only the tables that it changes");
	$version eq $releases[-1] ? relay_comes_first($version) : updates_in_both_orders($version);
}
keeps_publishing($releases[-1]);
updates_extension($releases[-1]);
updates_at_once('0.3.0', $_) foreach 'emit-first', $ENV{IDEM_LONG} ? 'claim-first' : ();
install('0.3.0');
gives_way();
displaces_autovacuum();
$node->stop;
done_testing;

sub as_owner { my ($sql) = @_; return $node->safe_psql('postgres', $sql, extra_params => [qw(-U shop_owner)]) }

sub install
{
	my ($version) = @_;

	as_owner('SELECT idem.uninstall()') if $node->value(q{SELECT to_regnamespace('idem')});
	return as_owner($file{$version} . <<'END');
SELECT idem.grant_rights('relay', 'relay');
INSERT INTO idem.settings VALUES ('retention_at', to_char(now() + interval '12 h', 'HH24:00'));
END
}

# What a listing has printed as errors.
sub errors_of
{
	my ($commands) = @_;

	IPC::Run::run([ 'env', '--chdir', $folder, 'sh', '-ec', $commands ], '>', \my $output, '2>', \my $errors,
		IPC::Run::timeout($Idem::Wait::deadline));
	return $errors;
}

# Those that it holds against writes or VACUUM.
# Nobody else can see a table that the file creates, so its lock does not count.
sub locked_tables
{
	my $locked = as_owner(<<"END");
BEGIN;
SET LOCAL lock_timeout = '7s';
SELECT array_agg(oid) AS existing FROM pg_class WHERE relnamespace = 'idem'::regnamespace \\gset
\\i $folder/idem-plain.sql
SELECT current_setting('lock_timeout'), string_agg(DISTINCT relname, ' ')
FROM pg_locks JOIN pg_class ON oid = coalesce(pg_partition_root(relation), relation)
WHERE pid = pg_backend_pid() AND oid = ANY (:'existing') AND relkind IN ('r', 'p')
	AND mode NOT IN ('AccessShareLock', 'RowShareLock', 'RowExclusiveLock');
ROLLBACK;
END

	ok($locked =~ s/^7s\|//, "the caller's lock_timeout is restored");
	return $locked;
}

# Runs something while four clients for each script write without a break.
sub under_load
{
	my ($name, $topic, $scripts, $work) = @_;
	my @loads = map { start_load($topic, $_) } @$scripts;

	wait_for_more('seq');
	wait_for_autovacuum() if $ENV{IDEM_LONG};
	$work->();
	wait_for_more('seq');
	foreach my $load (@loads)
	{
		$load->{pgbench}->pump_nb;
		is($load->{errors}, '', "$name: no transaction has failed");
		$load->{pgbench}->kill_kill;
	}
	wait_until('the clients are gone', sub { return !$node->value(q{SELECT count(*) FROM pg_stat_activity WHERE application_name = 'load'}) });
	return;
}

# pgbench would only count a deadlock, without --verbose-errors.
sub start_load
{
	my ($topic, $script) = @_;
	my %load = (errors => '');

	$load{pgbench} = IPC::Run::start(
		[ qw(setpriv --pdeathsig KILL env PGAPPNAME=load pgbench -n -c 4 -T 1800 --verbose-errors), "-Dtopic='$topic'", '-f', "$folder/$script" ],
		'>', \my $output, '2>', \$load{errors});
	return \%load;
}

sub wait_for_more
{
	my ($column) = @_;
	my $query = "SELECT count($column) FROM idem.outbox";
	my $before = $node->value($query);

	return wait_until("more events have a $column", sub { return $node->value($query) > $before + 20 });
}

sub wait_for_autovacuum
{
	my $query = <<'END';
SELECT count(DISTINCT coalesce(pg_partition_root(relid), relid)) FROM pg_stat_user_tables
WHERE schemaname = 'idem' AND relname ~ '^(outbox|idempotency)' AND autovacuum_count > 0
END

	return wait_until('autovacuum has visited the outbox and the records', sub { return $node->value($query) >= 2 });
}

# On a busy machine, a transaction may outlast the file's patience.  The page says to run it again.
sub run_file
{
	wait_until('the file has run', sub { my $errors = errors_of($run_file); return ($errors eq '', $errors) });
	return;
}

sub updates_in_both_orders
{
	my ($version) = @_;

	under_load("$version, both orders", 't', [qw(emit-first claim-first)], sub {
		is(errors_of($one_by_one), '', "$version: the tables are changed one by one") if $version eq '0.3.0';
		run_file();
	});
	return isnt($node->value('SELECT idem.plain_version()'), $version, "$version, both orders: the file updates");
}

sub updates_at_once
{
	my ($version, $script) = @_;

	install($version);
	under_load("$version, $script", 't', [$script], \&run_file);
	return isnt($node->value('SELECT idem.plain_version()'), $version, "$version, $script: the file alone updates");
}

# Today's relay on the installed SQL of a release, and then the file.
sub relay_comes_first
{
	my ($version) = @_;
	my $topic = 'before-' . $version =~ tr/./-/r;
	my @arguments = ('--dbname', 'user=relay', '--brokers', $kafka->brokers);

	$kafka->create_topic($topic, 1);
	is(Idem::Relay->start([ '--check', @arguments ])->end, 0, "$version: today's relay passes its check");
	my $relay = Idem::Relay->start(\@arguments);
	$node->emit($topic, payload => '1');
	$node->wait_published;
	run_file();
	$node->emit($topic, payload => '2');
	$node->wait_published;
	delivered_ok(compare($node, $kafka, $topic), "$version, the relay first", rows => 2, published => 2);
	return $relay->end('TERM');
}

# The file, the new relay, and then the old one goes.  In the end it comes back.
sub keeps_publishing
{
	my ($version) = @_;
	my $topic = 'from-' . $version =~ tr/./-/r;
	my $source = release_source($version);
	my @arguments = ('--dbname', 'user=relay', '--brokers', $kafka->brokers);

	system_or_bail('make', '-s', '-C', $source, 'CFLAGS=-O0', 'idem-relay');
	$kafka->create_topic($topic, 3);
	install($version);
	my $start_old = sub { local $ENV{IDEM_RELAY} = "$source/idem-relay"; return Idem::Relay->start(\@arguments) };
	my $old = $start_old->();
	my $new;
	under_load("$version, both orders", $topic, [qw(emit-first claim-first consume)], sub {
		wait_for_more('published_at');
		run_file();
		wait_for_more('published_at');
		$new = Idem::Relay->start(\@arguments);
		$new->wait_logged(qr/standing by/);
		is($old->end('TERM'), 0, "$version: the old relay has published until the new one was ready");
		wait_for_more('published_at');
	});
	$node->wait_published;
	delivered_ok(compare($node, $kafka, $topic), $version, waiting => 0, parked => 0, repeats => 5000);
	is($node->try('SELECT idem_health()')->{error}, '', "$version: healthy at the end");
	$new->end('TERM');

	$old = $start_old->();
	$node->emit($topic, payload => '1');
	$node->wait_published;
	is($node->try('SELECT idem_health()')->{error}, '', "$version: after a rollback, the old relay starts with the new SQL");
	$old->end('TERM');
	return;
}

sub updates_extension
{
	my ($version) = @_;

	as_owner('SELECT idem.uninstall()');
	install_release($node, $version, 'postgres');
	under_load("$version, the extension", 't', [qw(emit-first claim-first consume)],
		sub { $node->value((blocks('The extension', 'sql'))[0]) });
	is($node->value(q{SELECT installed_version = default_version FROM pg_available_extensions WHERE name = 'idem'}),
		't', "$version: the extension is updated");
	$node->value('DROP EXTENSION idem');
	return;
}

# A transaction keeps one of the tables, while others wait for the file in both orders.
sub gives_way
{
	under_load('both orders, without the first step', 't', [qw(emit-first claim-first)], sub {
		my $open = $node->session;

		$open->query("BEGIN; SELECT outbox_emit('t', 'k', 'e', '1')");
		like(errors_of($run_file), qr/could not lock.*HINT:  Nothing has changed/s, 'the file gives up, and says what to do');
		$open->query("$claim COMMIT");
		$open->quit;
	});
	return is($node->value('SELECT idem.plain_version()'), '0.3.0', 'and has changed nothing');
}

# PostgreSQL cancels an autovacuum only for a session that has waited for deadlock_timeout.
sub displaces_autovacuum
{
	$node->set(autovacuum => 'on', autovacuum_naptime => '1s');
	as_owner(<<'END');
ALTER TABLE idem.idempotency SET (autovacuum_vacuum_cost_delay = 100, autovacuum_vacuum_cost_limit = 1);
SELECT count(idem_try_insert('p', n::text, sha256(''), context => to_jsonb(repeat('x', 1000)))) FROM generate_series(1, 2000) AS n;
END
	my $vacuums = q{SELECT count(*) FROM pg_stat_activity WHERE query ~ '^autovacuum: .* idem.idempotency$'};
	wait_until('autovacuum works on the records, slowly', sub { return $node->value($vacuums) });
	is(errors_of($run_file), '', 'the file does not wait for the end of an autovacuum');
	return;
}
