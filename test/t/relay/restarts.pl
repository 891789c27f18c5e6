# What a new worker reads, turns at the server's last background worker, and copies that must not publish.
#
# needs: kafka
# forms: extension

use strict;
use warnings FATAL => 'all';

use PostgreSQL::Test::Utils;
use Test::More;

use Idem::Cluster;
use Idem::Consumer;
use Idem::Kafka;
use Idem::Release qw(install_release);
use Idem::Wait;

my $kafka = Idem::Kafka->new;
$kafka->create_topics([ 't', 'held' ], 1);
my $node = Idem::Cluster->start_new('main', kafka => $kafka, databases => '*', conf => "wal_level = replica\nmax_wal_senders = 4\nfsync = off\n");

sub publish
{
	my ($server, $key, $database) = @_;
	my $id = $server->emit('t', key => $key, payload => '1', database => $database);

	wait_until("$key is published", sub { return $server->value("SELECT count(published_at) FROM idem.outbox WHERE event_id = '$id'", $database) });
	return;
}

sub keys_read
{
	my ($topic, $pattern) = @_;

	return join ' ', grep { /$pattern/ } map { $_->{key} } read_topic($kafka, $topic);
}

# Runs a statement between two workers.  The first has reported its statistics by then.
sub without_worker
{
	my ($sql) = @_;

	$node->set('idem.databases' => 'post*');
	wait_until('the worker has ended', sub { return !$node->value(q{SELECT count(*) FROM pg_stat_activity WHERE backend_type = 'idem relay'}) });
	$node->value('SELECT pg_stat_force_next_flush()');
	my $result = $node->value($sql);
	$node->reset('idem.databases');
	return $result;
}

# ---- a successor ----

$node->value(q{INSERT INTO idem.outbox (topic, partition_key, payload, published_at) SELECT 't', 'old' || i, '1', now() FROM generate_series(1, 30000) AS i; ANALYZE idem.outbox});
publish($node, 'first');
my $counters = q{SELECT sum(idx_tup_fetch + seq_tup_read), sum(n_tup_upd) FROM pg_stat_all_tables WHERE relname ~ '^outbox_\d\d$'};
my @before = split /\|/, without_worker($counters);
publish($node, 'second');
my ($read, $marked) = map { $_ - shift @before } split /\|/, without_worker($counters);
# The test reads rows too, but only the worker updates any.
is($marked, 1, 'the statistics include the work of a successor');
cmp_ok($read, '>', 0, 'and count the rows that are read');
cmp_ok($read, '<', 3000, 'a successor skips published rows');
like(slurp_file($node->logfile), qr/WARNING:  idem: database "post\*" of idem.databases/, 'a pattern gets a warning');

without_worker(q{UPDATE idem.outbox SET published_at = NULL WHERE partition_key IN ('old5', 'old29990')});
$node->wait_published;
is(keys_read('t', qr/old/), 'old5 old29990', 'it sends rows that were requeued behind its position');

$node->value(q{BEGIN; SELECT outbox_emit('held', 'deferred', 'e', '1'); SELECT idem_pause('held'); COMMIT});
publish($node, 'beyond');
$node->value('SELECT idem_pause()');
$node->emit('held', key => 'unread', payload => '1');
without_worker(q{SELECT idem_resume('held'), idem_resume()});
$node->wait_published;
is(keys_read('held', qr/./), 'deferred unread', 'and rows that the last worker knew of');

without_worker('DROP EXTENSION idem; CREATE EXTENSION idem');
publish($node, 'anew');
is(keys_read('t', qr/anew/), 'anew', 'and those of a new outbox');

# ---- recovery to a target ----

$node->backup('b');
my $copy = Idem::Cluster->new('copy');
$copy->init_from_backup($node, 'b', has_streaming => 1);
$copy->append_conf('postgresql.conf', "recovery_target = immediate\nrecovery_target_action = promote\n");
$copy->start;
$copy->wait_state('paused');
is($copy->value('SELECT reason FROM idem.paused'), 'recovered copy', 'a point-in-time copy is paused');
$copy->value('SELECT idem_resume()');
$copy->stop;
$copy->adjust_conf('postgresql.conf', $_, undef) foreach 'recovery_target', 'primary_conninfo';
$copy->set_standby_mode;
$copy->start;
$copy->promote;
publish($copy, 'copy_promoted');
$copy->while_relay_held(sub { $copy->value('DROP EXTENSION idem'); install_release($copy, '0.2.0', 'postgres') });
$copy->while_relay_held(sub { $copy->value('ALTER EXTENSION idem UPDATE') });
publish($copy, 'copy_updated');
is(keys_read('t', qr/copy/), 'copy_promoted copy_updated', 'but not again after a failover, nor by an update');
$copy->stop;

# ---- TRUNCATE of all tables ----

my $truncate = $node->value(q{SELECT 'TRUNCATE ' || string_agg(oid::regclass::text, ', ') FROM pg_class
	WHERE relnamespace = 'idem'::regnamespace AND relkind IN ('r', 'p') AND NOT relispartition});
$node->while_relay_held(sub { $node->value($truncate) });
$node->value('CREATE DATABASE other TEMPLATE postgres');
$node->wait_state('paused', 'other');
is($node->value('SELECT reason FROM idem.paused', 'other'), 'clone', 'the clone of a truncated database is paused');
my $mark = 'SELECT idem_resume(); SELECT idem.mark_for_tests(); SET session_replication_role = replica';
$node->while_relay_held(sub { $node->value("$mark; $truncate", 'other') }, 'other');
is($node->value('SELECT reason FROM idem.paused', 'other'), 'tests', 'a test database keeps its mark');
$node->value('DELETE FROM idem.paused', 'other');

# ---- one background worker for all ----

foreach my $places (1, 4)
{
	$node->append_conf('postgresql.conf', "max_worker_processes = 3\nidem.max_workers = $places\nlog_timezone = UTC\n");
	$node->restart;
	publish($node, "turn$places", $_) foreach ('postgres', 'other') x 2;
	is(keys_read('t', qr/turn$places/), join(' ', ("turn$places") x 4), "databases take turns with idem.max_workers = $places");
}

# 30 seconds are for the reload.
$node->set('idem.retention_at' => $node->value(q{SELECT to_char((now() + interval '90 s') AT TIME ZONE 'UTC', 'HH24:MI')}));
wait_until('both databases were swept', sub { return 2 == (() = slurp_file($node->logfile) =~ /idem sweep of database ".*?" removed/g) },
	deadline => 180);
publish($node, 'swept');
is(keys_read('t', qr/swept/), 'swept', 'the daily sweep has its turn, and the relay comes back');

$node->stop;
done_testing;
