# What only idem-relay has: finding commits by snapshots, its report, its command line and signals, and several
# instances.  The suite plain runs the tests that both hosts share.
#
# The long form (IDEM_LONG) times takeovers, also from a frozen instance.
#
# needs: kafka relay pgbouncer
# long needs: alone
# forms: both
# release: both:long

use strict;
use warnings FATAL => 'all';

use List::Util qw(uniq);
use PostgreSQL::Test::Utils;
use Test::More;

use Idem::Cluster;
use Idem::Consumer;
use Idem::Kafka;
use Idem::Pooler;
use Idem::Process;
use Idem::Readme;
use Idem::Relay;
use Idem::Wait;

my $kafka = Idem::Kafka->new;
$kafka->create_topic('t', 1);
my $folder = PostgreSQL::Test::Utils::tempdir;
my $node = Idem::Cluster->start_new('main', plain => 1, conf => "fsync = off\nwal_level = replica\nmax_wal_senders = 4\n");
$node->value((blocks('Set up the relay', 'sql'))[0] =~ s/shop_relay/relay/gr =~ s/secret/open-sesame/r);
$node->value(q{INSERT INTO idem.settings VALUES ('retention_at', to_char(now() + interval '12 h', 'HH24:00')), ('source', '/my-shop')});
local @ENV{qw(PGHOST PGPORT PGDATABASE PGPASSFILE)} = ($node->host, $node->port, 'postgres', "$folder/pgpass");

sub relay
{
	my ($conninfo) = @_;

	return Idem::Relay->start([ '--dbname', 'user=relay ' . ($conninfo // ''), '--brokers', $kafka->brokers ]);
}

sub event
{
	my ($key, $value) = @_;

	return "SELECT outbox_emit('t', '$key', 'e', '$value');";
}

sub values_of
{
	my ($key) = @_;

	return map { $_->{value} } grep { $_->{key} eq $key } read_topic($kafka, 't');
}

# Waits for all events, and compares those of a key, without repeats.
sub arrived
{
	my ($key, $expected, $name) = @_;

	$node->wait_published;
	return is(join(' ', uniq values_of($key)), $expected, $name);
}

sub wait_true
{
	my ($query) = @_;

	return wait_until($query, sub { return $node->value($query) eq 't' });
}

# Afterwards, the relay has polled beyond all earlier commits.
sub pass_marker
{
	my $id = $node->value(event('marker', 0));

	return wait_true("SELECT published_at IS NOT NULL FROM idem.outbox WHERE event_id = '$id'");
}

sub write_private
{
	my ($path, $text) = @_;

	append_to_file("$path.new", $text);
	chmod 0600, "$path.new";
	return rename "$path.new", $path;
}

sub refuses
{
	my ($conninfo, $pattern, $name) = @_;
	my $refusing = relay($conninfo);

	is($refusing->end, 1 << 8, "$name: exit status 1");
	return like($refusing->logged, $pattern, "$name: the log says why");
}

# ---- the command line ----

my $version = $node->value('SELECT idem.plain_version()');
command_like([ $ENV{IDEM_RELAY}, '--help' ], qr/^Usage: idem-relay .*--kafka-config/m, '--help');
command_like([ $ENV{IDEM_RELAY}, '--version' ], qr/^idem-relay \Q$version\E$/, '--version');
command_checks_all([ $ENV{IDEM_RELAY}, @$_ ], 2, [qr/\A\z/], [qr/\A(?!.*sesame).*--help/s], "usage error (@$_)")
  foreach [], ['--nonsense'], ['password=sesame'], ['--url=sesame'],
  map { [ '--brokers', $kafka->brokers, '--dbname', $_ ] } "password='sesame", 'user=u;password=sesame', 'postgresql://u:sesame/x@/d';

$node->value('CREATE DATABASE other');
refuses('dbname=other', qr/idem is not installed/, 'an empty database');
$node->safe_psql('other', 'CREATE EXTENSION idem');
refuses('dbname=other', qr/has the extension/, 'the extension');
$node->value('CREATE ROLE stranger LOGIN');
refuses('user=stranger', qr/permission denied.*grant_rights\('relay'/s, 'a role without privileges');

my $file = "$folder/kafka.properties";
write_private($file, "sasl.pasword = x\n");
is(Idem::Relay->start([ '--dbname', 'user=relay', '--brokers', $kafka->brokers, '--kafka-config', $file ])->end, 1 << 8,
	'an instance whose file librdkafka refuses exits, and frees the lock');

# Two open transactions give the pool two sessions, which then take turns.
my $pooler = Idem::Pooler->new($node, 2);
my @clients = map { Idem::Session->new($pooler->connstr('postgres')) } 1, 2;
$_->query('BEGIN') foreach @clients;
$_->query('COMMIT') foreach @clients;
$_->quit foreach @clients;
refuses($pooler->connstr('postgres'), qr/a transaction pooler does not work/, 'a transaction pooler');
$pooler->stop;
wait_true('SELECT idem.relay_pid() IS NULL');

# ---- health, the password file, marks ----

is($node->try('SELECT idem_health()')->{sqlstate}, '', 'without a relay, healthy while no event waits');
$node->value(q{INSERT INTO idem.outbox (topic, partition_key, payload) SELECT 't', 'hot', to_jsonb(repeat('x', 200)) FROM generate_series(1, 100)});
like($node->try('SELECT idem_health()')->{error}, qr/ID007.*"not running".*Start idem-relay/s, 'and unhealthy as soon as one does');

write_private($node->data_dir . '/pg_hba.conf', "local all relay scram-sha-256\nlocal all all trust\nlocal replication all trust\n");
$node->restart;
my $relay = relay();
$relay->wait_logged(qr/no password supplied/);
write_private($ENV{PGPASSFILE}, "*:*:*:relay:open-sesame\n");
arrived('hot', '"' . 'x' x 200 . '"', 'it connects once the password file is there');
is(scalar header((read_topic($kafka, 't'))[0], 'ce_source'), '/my-shop', 'the setting source is ce_source');

my @programs = children_of($relay->pid);
is($relay->end('TERM'), 0, 'SIGTERM: exit status 0');
is(scalar @programs, 1, 'it had a Kafka program');
wait_until('which ends too', sub { return !kill 0, @programs });
$node->wait_state('not running');
my $leaves = q{FROM pg_stat_user_tables WHERE relname ~ '^outbox_\d\d$'};
wait_true("SELECT sum(n_tup_upd) >= 100 $leaves");
is($node->value("SELECT sum(n_tup_upd - n_tup_hot_upd) $leaves"), 0, 'marks are HOT');

# ---- commits ----

my $today = $node->value('SELECT idem.outbox_slot()');

sub next_day
{
	$today = ($today + 1) % 64;
	return $node->value("CREATE OR REPLACE FUNCTION idem.outbox_slot() RETURNS smallint LANGUAGE SQL RETURN $today");
}

my $session = $node->session;
$session->query('BEGIN;' . event('older', 1));
next_day();
$relay = relay();
pass_marker();
$session->query('COMMIT;' . event('older', 2));
arrived('older', '1 2', 'a transaction that is older than the relay');

foreach my $key ('same day', 'next day')
{
	$session->query('BEGIN;' . event($key, 4) . q{PREPARE TRANSACTION 'late'});
	$session->query('BEGIN; SAVEPOINT s;' . event($key, 0) . 'ROLLBACK TO s;' . event($key, 2) . 'RELEASE s');
	next_day() if $key eq 'next day';
	$node->value(event($key, 1));
	pass_marker() foreach 1, 2;
	$session->query('COMMIT;' . event($key, 3));
	arrived($key, '1 2 3', "$key: a late commit with savepoints");
	$session->query(q{COMMIT PREPARED 'late'});
	arrived($key, '1 2 3 4', "$key: a prepared transaction");
}

$node->value(q{INSERT INTO idem.outbox (topic, partition_key, payload, parked_at) VALUES ('t', 'parked', '1', now());} . event('parked', 2));
pass_marker();
is(scalar values_of('parked'), 0, 'a parked event holds its key');
next_day();
pass_marker();
$node->value(q{SELECT idem_requeue(topic => 't', reason => 'a test')});
arrived('parked', '1 2', 'a requeued event is found, despite its old xid and leaf');

foreach my $xid (3, 9_000_000_000)
{
	$node->value("INSERT INTO idem.outbox (topic, partition_key, payload, xid) VALUES ('t', '$xid', '1', '$xid')");
	arrived($xid, 1, "a restored event with the foreign xid $xid");
}

$node->value(q{SET row_security = off; INSERT INTO idem.outbox (topic, headers) VALUES ('t', '{"a": "b"}'), ('t', '[["a"]]');} . event('beside', 1));
pass_marker();
wait_true(q{SELECT bool_and(attempts > 0 AND last_error LIKE 'headers%') FROM idem.outbox WHERE headers IS NOT NULL});
$node->value('DELETE FROM idem.outbox WHERE headers IS NOT NULL');
arrived('beside', 1, 'restored events with malformed headers hold up no others');

$kafka->create_topic('small', 1, 'max.message.bytes' => 1000);
$node->value(q{SET row_security = off; INSERT INTO idem.outbox (topic, partition_key) VALUES ('small', repeat('k', 2000))});
ok(wait_true(q{SELECT attempts > 0 FROM idem.outbox WHERE topic = 'small'}), 'a refusal is counted for a restored event that the CHECK would reject');
$node->value(q{DELETE FROM idem.outbox WHERE topic = 'small'});

# Rows of the extension, whether replicated or copied, have no xid of their own.
$node->value(q{INSERT INTO idem.outbox (topic, partition_key, payload, seq) VALUES ('t', 'ahead', '1', 1000)});
wait_true(q{SELECT published_at IS NOT NULL OR EXISTS (SELECT FROM idem.paused) FROM idem.outbox WHERE seq = 1000});
is($node->value('SELECT reason FROM idem.paused'), 'sequence behind', 'a seq of another server pauses the relay');
$node->value(event('ahead', 2) . 'SELECT idem_resume()');
arrived('ahead', '1 2', 'until idem_resume()');

# The relay fetches 1,000 parked events at a time.
$node->value(q{INSERT INTO idem.outbox (topic, partition_key, parked_at)
		SELECT 't', 'held-' || n, now() FROM generate_series(1, 1100) AS n;
	INSERT INTO idem.outbox (topic, partition_key) SELECT 't', 'held-' || n FROM generate_series(1, 1100) AS n});
pass_marker();
is(scalar(grep { $_->{key} =~ /^held-/ } read_topic($kafka, 't')), 0, 'each of many parked events holds its key');
$node->value(q{DELETE FROM idem.outbox WHERE partition_key LIKE 'held-%'});
pass_marker();

# ---- the report ----

# Only a full scan finds such an event.
sub hide_event
{
	my ($n) = @_;

	wait_true('SELECT oldest > 0 FROM idem.relay_report');
	return $node->value(qq{BEGIN; ALTER TABLE idem.outbox DISABLE TRIGGER event_loaded; SET CONSTRAINTS ALL IMMEDIATE;
		INSERT INTO idem.outbox (topic, partition_key, payload, seq, xid) VALUES ('t', 'hidden', '$n', -$n, '3');
		ALTER TABLE idem.outbox ENABLE ALWAYS TRIGGER event_loaded; COMMIT});
}

hide_event(1);
$session->query('BEGIN;' . event('between', 1));
pass_marker() foreach 1, 2;
wait_true(q{SELECT oldest = idem.last_seq() AND NOT EXISTS (SELECT FROM idem.relay_note WHERE xid > '0') FROM idem.relay_report});
$relay->end('KILL');
$node->wait_state('not running');
$session->query('COMMIT');
$session->quit;
is($node->try('SELECT idem_health()')->{sqlstate}, 'ID007', 'idem_health sees a late commit that the report lacks');
$node->value(q{UPDATE idem.outbox SET published_at = NULL, payload = '2' WHERE partition_key = '3'});
$relay = relay();
wait_true(q{SELECT bool_and(published_at IS NOT NULL) FROM idem.outbox WHERE seq > 0});
is(join(' ', uniq map { values_of($_) } 'between', 3), '1 2', 'a successor finds what was committed or reset since the report');
is(scalar values_of('hidden'), 0, 'without a full scan');
$node->value('SELECT idem_relay_sweep()');
arrived('hidden', 1, 'idem_relay_sweep() causes one');
hide_event(2);
$node->value('DELETE FROM idem.relay_note');
$node->stop('immediate');
$node->start;
arrived('hidden', '1 2', 'so does a crash of the server, if no position is logged');
wait_true('SELECT oldest > 0 FROM idem.relay_report');
is($relay->end('INT'), 0, 'SIGINT: exit status 0');

# ---- copies ----

$node->value(event('copied', 1));
$node->leave('postgres');
wait_until('no session is left', sub { return !$node->value(q{SELECT count(*) FROM pg_stat_activity WHERE datname = 'postgres'}, 'other') });
$node->value('CREATE DATABASE clone TEMPLATE postgres; CREATE DATABASE restored', 'other');
system_or_bail('pg_dump', '-f', "$folder/dump");
$node->safe_psql('restored', "\\i $folder/dump");
foreach my $copy ('clone', 'restored')
{
	$node->value(qq{UPDATE idem.outbox SET partition_key = '$copy' WHERE partition_key = 'copied'; DELETE FROM idem.relay_note}, $copy);
	$relay = relay("dbname=$copy");
	$relay->wait_logged(qr/publishing is paused/);
	like($node->value('SELECT reason FROM idem.relay_status', $copy), qr/^$copy/, "$copy: paused");
	is(scalar values_of($copy), 0, "$copy: nothing is published");
	$node->value('SELECT idem_resume()', $copy);
	$node->wait_published($copy);
	is(join(' ', uniq values_of($copy)), 1, "$copy: until idem_resume()");
	$relay->end('TERM');
	$node->leave($copy);
	$node->value("DROP DATABASE $copy WITH (FORCE)");
}

# ---- the daily sweep, and SIGHUP ----

# The last row stays, so the sweep deletes: a TRUNCATE would give way to a relay that holds the leaf for 100 ms.
$node->value(q{INSERT INTO idem.outbox (topic, partition_key, slot, created_at, published_at)
	SELECT 'old', key, (idem.outbox_slot() + 54) % 64, now() - interval '10 d', now() - age::interval
	FROM (VALUES ('expired', '10 d'), ('expired too', '9 d'), ('published late', '0')) AS old (key, age);
	UPDATE idem.relay_report SET swept_at = now() - interval '1 d'});
hide_event(3);
my $old = q{SELECT string_agg(partition_key, ', ' ORDER BY partition_key) FROM idem.outbox WHERE topic = 'old'};
my $recent = q{SELECT event_id FROM idem.outbox WHERE topic = 't' ORDER BY 1};
my @recent = split /\n/, $node->value($recent);
is($node->value($old), 'expired, expired too, published late', 'old events stay until the daily sweep');
write_private($file, 'bootstrap.servers = ' . $kafka->brokers . "\n");
$relay = Idem::Relay->start([ '--dbname', 'user=relay', '--kafka-config', $file ]);
$relay->wait_logged(qr/the daily sweep has finished/);
is($node->value($old), 'published late', 'it removes the expired events of a leaf, and not the one beside them');
is_deeply([ split /\n/, $node->value($recent) ], \@recent, 'nor any of the ' . @recent . ' recent ones');
wait_true('SELECT idem.relay_sweep_due(false) IS NULL');
arrived('hidden', '1 2 3', 'and finds an event that was loaded with triggers disabled');

write_private($file, "nonsense\n");
kill 'HUP', $relay->pid;
$relay->wait_logged(qr/keeps the old connection.*send SIGHUP to idem-relay/s);
$node->value(event('reload', 1));
arrived('reload', 1, 'SIGHUP with a bad file: publishing goes on');
my $twice = join ',', ($kafka->brokers) x 2;
write_private($file, "bootstrap.servers = $twice\n");
kill 'HUP', $relay->pid;
wait_true("SELECT brokers = '$twice' FROM idem.relay_status");
$node->value(event('reload', 2));
arrived('reload', '1 2', 'SIGHUP with a changed file: it is used');

# ---- several instances ----

sub lock_holders
{
	return $node->value(q{SELECT pid FROM pg_locks WHERE locktype = 'advisory' AND granted
		AND (classid::bigint << 32 | objid::bigint) = idem.lock_key('relay', '', '')});
}

foreach my $signal (qw(TERM KILL), $ENV{IDEM_LONG} ? 'STOP' : ())
{
	my ($holder, $backend) = ($relay, $node->wait_new_worker(0));

	$relay = relay();
	$relay->wait_logged(qr/standing by/);
	my $successor = wait_until('each instance has one backend', sub {
		my @others = split /\n/, $node->value("SELECT pid FROM pg_stat_activity WHERE usename = 'relay' AND pid <> $backend");
		return (@others == 1 && $others[0], "@others");
	});
	$node->value(event($signal, 1));
	$node->wait_published;
	is($node->relay_status->{pid}, $backend, "SIG$signal: a second instance stands by");
	kill $signal, $holder->pid;
	my $seconds = seconds_of(sub { $node->wait_new_worker($backend); $node->value(event($signal, 2)); $node->wait_published });
	is(lock_holders(), $successor, "SIG$signal: and takes the lock over");
	in_time_ok($seconds, $signal eq 'STOP' ? 60 : 10, sprintf 'SIG%s: after %.1f s', $signal, $seconds);
	if ($signal eq 'STOP')
	{
		kill 'CONT', $holder->pid;
		$holder->wait_logged(qr/lost the connection.*standing by/s);
	}
	$holder->end('TERM');
	$node->value(event($signal, 3));
	arrived($signal, '1 2 3', "SIG$signal: no event is lost, and the successor publishes alone");
	my %read_at = map { $_->{offset} => "$_->{key} $_->{value}" } read_topic($kafka, 't');
	my @marks = split /\n/, $node->value("SELECT kafka_offset FROM idem.outbox WHERE partition_key = '$signal' ORDER BY seq");
	is_deeply([ @read_at{@marks} ], [ map { "$signal $_" } 1 .. 3 ], "SIG$signal: the marks of both instances say where a consumer reads the events");
}
$relay->end('TERM');

# ---- failover ----

$node->leave('other');
$node->value('DROP DATABASE other WITH (FORCE)');
$node->backup('b');
my $standby = Idem::Cluster->new('standby');
$standby->init_from_backup($node, 'b', has_streaming => 1);
$standby->start;
$relay = relay(sprintf 'host=%s,%s port=%d,%d', $standby->host, $node->host, $standby->port, $node->port);
$node->value('BEGIN;' . event('failover', 2) . q{PREPARE TRANSACTION 'across';} . event('failover', 1));
arrived('failover', 1, 'of several hosts, it chooses the primary');
$node->wait_for_catchup($standby, 'replay', $node->lsn('flush'));
is($standby->relay_status->{state}, 'standby', 'the status can be read on a standby');
$node->stop('immediate');
$relay->wait_logged(qr/could not connect/);
$standby->promote;
$node = $standby;
$node->wait_published;
$node->value(q{COMMIT PREPARED 'across';} . event('failover', 3));
arrived('failover', '1 2 3', 'and follows a promotion');
is($relay->end('TERM'), 0, 'in the same process');

$node->stop;
done_testing;
