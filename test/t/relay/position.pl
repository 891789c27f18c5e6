# The relay resumes at its stored position, which is never above an event that waits, and scans the outbox when in doubt.
#
# A canary is an old event that waits without the relay's knowledge.  It is published only if the relay reads old rows.
#
# needs: kafka
# forms: extension plain

use strict;
use warnings FATAL => 'all';

use List::Util qw(uniq);
use PostgreSQL::Test::Utils;
use Test::More;

use Idem::Cluster;
use Idem::Consumer;
use Idem::Kafka;
use Idem::Readme;
use Idem::Release qw(last_release set_version_sql);
use Idem::Wait;

my $kafka = Idem::Kafka->new;
$kafka->create_topic('t', 1);
my $node = Idem::Cluster->start_new('main', kafka => $kafka, databases => 'postgres,other', conf => <<'END');
fsync = off
wal_level = replica
max_wal_senders = 4
wal_keep_size = 256MB
idem.max_workers = 1
END
my $is_plain = $node->{plain};
my $POSITION = $is_plain ? '(idem.logged_position()).oldest' : 'idem.stored_position()';
my $IS_UP_TO_DATE = "SELECT $POSITION > last_value - 1100 FROM idem.outbox_seq";
my @sent;

$node->set('idem.test_points' => join ', ', map { "$_=wait" } qw(relay-read relay-marked relay-scan relay-store relay-stored prepared-visible));
$node->value(q{CREATE TABLE flushes (); CREATE ROLE operator; SELECT idem.grant_rights('operator', 'operator')});
add_history(12_000);
my $canary = old_event();

resumes();
open_transactions();
undone_marks();
old_rows_without_relay();
scattered_resend();
heard_but_unsent();
commits_during_a_store() unless $is_plain;
doubts();
safety_net();
no_false_alarm() if $is_plain;
promotion();

my %in_kafka = map { $_ => 1 } event_ids(read_topic($kafka, 't'));
is_deeply([ grep { !$in_kafka{$_} } @sent ], [], 'Kafka has each of these ' . @sent . ' events');
$node->stop;
done_testing;

# ---- steps ----

sub wait_true
{
	my ($sql) = @_;

	return wait_until($sql, sub { return $node->value($sql) eq 't' });
}

sub wait_logged
{
	my ($pattern, $offset) = @_;

	return wait_until("the log has $pattern", sub { return scalar(slurp_file($node->logfile, $offset) =~ $pattern) });
}

sub add_history
{
	my ($rows) = @_;

	return $node->value("INSERT INTO idem.outbox (topic, payload, published_at) SELECT 't', '0', now() FROM generate_series(1, $rows)");
}

# An event that Kafka has never had.  The column says whether it counts as published or as parked.
sub old_event
{
	my ($column) = @_;

	$column //= 'published_at';
	return $node->value("INSERT INTO idem.outbox (topic, partition_key, payload, $column) VALUES ('t', gen_random_uuid(), '1', now()) RETURNING event_id");
}

sub emit { return $node->emit('t', key => 'k', payload => '1') }

sub wait_sent
{
	my ($id) = @_;

	push @sent, $id;
	return wait_true("SELECT published_at IS NOT NULL FROM idem.outbox WHERE event_id = '$id'");
}

# The relay publishes an event that is far ahead, and tries to store its position.  It may have stored that before the event came.
sub publish_ahead
{
	add_history(2500);
	my $offset = -s $node->logfile;

	wait_sent(emit());
	return wait_until('the relay has tried to store its position',
		sub { return $node->value($IS_UP_TO_DATE) eq 't' || scalar(slurp_file($node->logfile, $offset) =~ /test point relay-store:/) });
}

sub wait_position { return wait_true($IS_UP_TO_DATE) }

sub advance
{
	publish_ahead();
	return wait_position();
}

# Whoever comes to a test point waits there until the returned session ends.
sub hold
{
	my ($point) = @_;
	my $session = $node->session;

	$session->query("SELECT pg_advisory_lock(7357, hashtext('$point'))");
	return $session;
}

sub wait_held
{
	my ($point) = @_;

	return wait_true("SELECT count(*) > 0 FROM pg_locks WHERE NOT granted AND classid = 7357 AND objid = hashtext('$point')::oid");
}

sub stop_relay
{
	return $node->stop_relay('postgres') if $is_plain;
	$node->set('idem.databases' => '');
	return wait_true(q{SELECT count(*) = 0 FROM pg_stat_activity WHERE backend_type = 'idem relay'});
}

sub start_relay { return $is_plain ? $node->start_relay('postgres') : $node->reset('idem.databases') }

# idem-relay goes first, or it would send what it holds as soon as its test point is gone.
sub crash_without_flush
{
	$node->stop_relay('postgres');
	$node->crash;
	$node->start;
	return start_relay();
}

# The worst case: the latest position is on disk.
sub crash
{
	$node->value('INSERT INTO flushes DEFAULT VALUES');
	return crash_without_flush();
}

sub write_unnoticed
{
	my ($sql) = @_;
	my $check = $node->value(q{SELECT pg_get_constraintdef(oid) FROM pg_constraint WHERE conname = 'outbox_valid' AND conrelid = 'idem.outbox'::regclass});
	my ($off, $on) = $is_plain
	  ? ('DISABLE TRIGGER event_changed, DISABLE TRIGGER event_loaded', 'ENABLE ALWAYS TRIGGER event_changed, ENABLE ALWAYS TRIGGER event_loaded')
	  : ('DROP CONSTRAINT outbox_valid', "ADD CONSTRAINT outbox_valid $check NOT VALID");

	return $node->alter("BEGIN; ALTER TABLE idem.outbox $off; $sql; ALTER TABLE idem.outbox $on; COMMIT");
}

# A relay that starts above the canary has no reason to look back at it.
sub hide_canary
{
	advance();
	crash();
	wait_sent(emit());
	return write_unnoticed("UPDATE idem.outbox SET published_at = NULL WHERE event_id = '$canary'");
}

sub reads_old_rows
{
	wait_sent(emit());
	return $node->value("SELECT published_at IS NOT NULL FROM idem.outbox WHERE event_id = '$canary'") eq 't';
}

sub daily_sweep
{
	my $offset = -s $node->logfile;

	# The next relay finds that a sweep was missed.
	$node->stop_relay('postgres');
	$node->value(q{SELECT setval('idem.last_sweep', last_value - 86400) FROM idem.last_sweep});
	$node->value(q{SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE backend_type = 'idem relay'});
	$node->start_relay('postgres');
	wait_logged(qr/the daily sweep has finished|idem sweep of database "postgres" removed/, $offset);
	return slurp_file($node->logfile, $offset);
}

# ---- cases ----

sub resumes
{
	hide_canary();
	$node->restart;
	ok(!reads_old_rows(), 'the relay resumes after a restart');
	crash();
	ok(!reads_old_rows(), 'after a crash');

	$node->value('SELECT idem_pause()');
	$node->wait_state('paused');
	$node->value('SELECT idem_resume()');
	ok(!reads_old_rows(), 'after a pause');

	$is_plain
	  ? $node->install('postgres')
	  : $node->value(set_version_sql(last_release()) . 'ALTER EXTENSION idem UPDATE');
	ok(!reads_old_rows(), 'after an update');

	my $too_large = $node->value(q{SELECT outbox_emit('t', 'parked', 'e', NULL, payload_bytes => string_agg(sha512(n::text::bytea), '')) FROM generate_series(1, 20000) AS n});
	wait_true("SELECT parked_at IS NOT NULL FROM idem.outbox WHERE event_id = '$too_large'");
	ok(advance(), 'a parked event does not hold the position back');

	my $follower = $node->emit('t', key => 'parked', payload => '1');
	my $later = emit();
	wait_sent($later);
	add_history(2500);
	wait_sent(emit());
	ok(wait_true("SELECT pg_visible_in_snapshot(xid, (idem.logged_position()).seen) FROM idem.outbox WHERE event_id = '$later'"),
		'the snapshot of the position advances while an event is stuck') if $is_plain;
	$node->restart;
	crash();
	$node->value("SELECT idem_discard('$too_large', reason => 'test')");
	ok(wait_sent($follower), 'an event behind it does');
	ok(!reads_old_rows(), 'and the relay reads only from there');
	return if $is_plain;

	$node->value('CREATE DATABASE other');
	$node->install('other');
	$node->emit('t', payload => '1', database => 'other');
	$node->wait_published('other');
	ok(!reads_old_rows(), "after another database's turn");
	$node->leave('other');
	$node->value('DROP DATABASE other');
	return;
}

# Each transaction is open while the relay goes far ahead, and commits when the relay can send no more.
sub open_transactions
{
	foreach my $case ('a long transaction', 'a prepared transaction', 'a long resend', 'a prepared resend')
	{
		my $id = old_event();
		advance();

		my $session = $node->session;
		$session->query('BEGIN');
		$session->query("SELECT idem_resend('$id')") if $case =~ /resend/;
		$id = $session->query(q{SELECT outbox_emit('t', 'late', 'e', '1')}) if $case =~ /transaction/;
		$session->query(q{PREPARE TRANSACTION 'late'}) if $case =~ /prepared/;
		publish_ahead() foreach 1, 2;

		my $holder = hold('relay-read');
		$session->query($case =~ /prepared/ ? q{COMMIT PREPARED 'late'} : 'COMMIT');
		wait_held('relay-read');
		crash();
		ok(wait_sent($id), "$case that commits just before a crash");
		ok(!reads_old_rows(), 'without a scan') if $case =~ /transaction/;
	}
	return;
}

# Without the WAL writer, the marks stay in memory.
sub undone_marks
{
	advance();
	kill 'STOP', $node->value(q{SELECT pid FROM pg_stat_activity WHERE backend_type = 'walwriter'});
	my @ids = split /\n/, $node->value(q{SELECT outbox_emit('t', 'k', 'e', to_jsonb(setval('idem.outbox_seq', nextval('idem.outbox_seq') + 1500))) FROM generate_series(1, 3)});
	wait_sent($_) foreach @ids;
	wait_position();
	crash_without_flush();
	ok(wait_sent($_), 'an event whose mark a crash may have undone') foreach @ids;
	return;
}

sub old_rows_without_relay
{
	my %ways = (
		'a requeue' => q{SET ROLE operator; SELECT idem_requeue('ID')},
		'a resend' => q{SET ROLE operator; SELECT idem_resend('ID')},
		'an UPDATE in a subtransaction' => q{BEGIN; SAVEPOINT s; UPDATE idem.outbox SET published_at = NULL WHERE event_id = 'ID'; SET TRANSACTION READ ONLY; COMMIT},
		'an INSERT with an old seq' => q{DELETE FROM idem.outbox WHERE event_id = 'ID'; INSERT INTO idem.outbox (seq, event_id, topic) VALUES (-1, 'ID', 't')});

	foreach my $way (sort keys %ways)
	{
		my $id = old_event($way eq 'a requeue' ? 'parked_at' : 'published_at');

		advance();
		stop_relay();
		$node->value($ways{$way} =~ s/ID/$id/gr);
		crash();
		ok(wait_sent($id), "$way while no relay runs");
		ok(wait_position(), 'after which the position is up to date again');
	}
	return;
}

# The relay reads only the ranges of old events that it is told of.  These 1,100 pairs are more ranges than the
# extension has room for, and some span a multiple of 1,000, where idem-relay splits them.  So both have to join ranges.
sub scattered_resend
{
	my $first = $node->value(q{SELECT (nextval('idem.outbox_seq') / 1000 + 1) * 1000});

	$node->value("SELECT setval('idem.outbox_seq', $first + 200000)");
	my @ids = split /\n/, $node->value("INSERT INTO idem.outbox (seq, topic, partition_key, published_at)
		SELECT seq, 't', 'scattered', now() FROM generate_series($first + 1, $first + 110000) AS seq
		WHERE seq % 100 IN (99, 0) RETURNING event_id");
	advance();
	$node->value(q{SELECT idem_resend(key => 'scattered', since => '-infinity')});
	wait_sent($node->emit('t', key => 'scattered', payload => '1'));

	my %is_resent = map { $_ => 1 } @ids;
	return is_deeply([ uniq grep { $is_resent{$_} } event_ids(read_topic($kafka, 't')) ], \@ids,
		'a resend of scattered old events has them all sent, in order');
}

# The event is just below the position, so the relay has no other reason to store a new one.
sub heard_but_unsent
{
	$node->value(q{SELECT setval('idem.outbox_seq', (nextval('idem.outbox_seq') / 1000 + 2) * 1000)});
	my $id = old_event();
	wait_sent(emit());
	wait_position();

	$node->value("SELECT idem_pause(), idem_resend('$id')");
	$node->wait_state('paused');
	wait_true(q{SELECT count(*) = 0 FROM idem.relay_note WHERE xid > '0'}) if $is_plain;
	wait_position();
	crash();
	$node->value('SELECT idem_resume()');
	return ok(wait_sent($id), 'a resend of which a paused relay had heard before a crash');
}

# The transaction has erased the position and released its lock, and the worker is about to write without having heard of it.
sub commits_during_a_store
{
	foreach my $sign ('a hint', 'an announcement')
	{
		my $id = old_event();
		advance();

		my ($before, $after, $committer) = map { hold($_) } qw(relay-store relay-stored prepared-visible);
		add_history(2500);
		emit();
		wait_held('relay-store');
		$node->value("BEGIN; SELECT idem_resend('$id'); PREPARE TRANSACTION 'late'");
		my $session = $node->session;
		$session->send(q{COMMIT PREPARED 'late'});
		wait_held('prepared-visible');
		if ($sign eq 'a hint')
		{
			$committer->quit;
			$session->answer;
		}
		$before->quit;
		wait_held('relay-stored');
		crash();
		ok(wait_sent($id), "a resend of which there is only $sign while the position is stored");
	}
	return;
}

sub doubts
{
	hide_canary();
	my $holder = hold('relay-scan');
	$node->value('SELECT idem_relay_sweep()');
	wait_held('relay-scan');
	like($node->relay_status->{hint}, qr/is scanning the whole outbox/, 'the status says that the relay scans');
	crash();
	ok(reads_old_rows(), 'a scan that a crash has interrupted is repeated');
	ok(wait_true('SELECT hint IS NULL FROM idem.relay_status'), 'and then the hint goes');

	# as logical replication does, or a tool that copies all sequences with a margin
	hide_canary();
	stop_relay();
	$node->value($is_plain ? 'UPDATE idem.relay_note SET what = what'
		: q{SELECT setval('idem.' || sequencename, last_value + 1000) FROM pg_sequences WHERE schemaname = 'idem'});
	crash();
	ok(reads_old_rows(), 'a position that another program has written does not count');

	advance();
	stop_relay();
	$node->leave('postgres');
	$node->safe_psql('template1', 'CREATE DATABASE clone TEMPLATE postgres; CREATE DATABASE restored');
	system_or_bail('bash', '-o', 'pipefail', '-c', 'pg_dump "$0" | psql -Xq -v ON_ERROR_STOP=1 "$1"', map { $node->connstr($_) } qw(postgres restored));
	is($node->safe_psql($_, "SELECT ($POSITION > 0) IS TRUE"), $_ eq 'postgres' ? 't' : 'f', "only the original has a position: $_") foreach qw(postgres clone restored);
	$node->value("DROP DATABASE $_") foreach qw(clone restored);
	return start_relay();
}

sub safety_net
{
	my $missed = q{SELECT value FROM idem.metrics WHERE name = 'idem_outbox_missed_rows'};
	my @hidden = map { add_history(1500); old_event() } 1 .. 3;

	hide_canary();
	write_unnoticed("UPDATE idem.outbox SET published_at = now() WHERE event_id = '$canary';"
		  . "UPDATE idem.outbox SET published_at = NULL WHERE event_id = ANY ('{@{[ join ',', @hidden ]}}')");
	is($node->safe_psql('postgres', <<'END') =~ s/\s//gr, '3|0', 'the relay is told of distant events apart, so it reads nothing between them') if $is_plain;
BEGIN;
SET client_min_messages = error;
SELECT FROM generate_series(0, 63) AS slot, idem.find_missed_events(slot);
SELECT count(*), max(width) FROM (SELECT max(seq) - min(seq) AS width FROM idem.relay_note WHERE what LIKE 'range %' GROUP BY what) AS ranges;
ROLLBACK
END
	my $log = daily_sweep();
	like($log, qr/WARNING:  the relay has missed event $hidden[0] and 2 more/, 'the daily sweep warns of events that wait below the position');
	ok(wait_sent($_), 'and has them sent') foreach @hidden;
	unlike(slurp_file($node->logfile) =~ s/.*the relay has missed event//sr, qr/scanning the/, 'without a scan');
	is($node->value($missed), 3, 'a metric counts them');
	my ($overtaken) = blocks('Events were missed', 'sql');
	$node->value("INSERT INTO idem.outbox (topic, partition_key, payload, published_at, slot)
		SELECT topic, partition_key, '2', published_at - interval '1 s', slot FROM idem.outbox WHERE event_id = '$hidden[0]'");
	my $listed = $node->value($overtaken);
	is_deeply([ grep { $listed =~ /^$_\|/m } @hidden ], [ $hidden[0] ], 'the manual lists the one that was overtaken');

	# A stuck event holds the position below the hidden ones.
	my $stuck = $node->emit('stuck', payload => '1');
	@hidden = map { add_history(5000); old_event() } 1 .. 3;
	$node->value(q{INSERT INTO idem.outbox (seq, topic, payload, published_at)
		SELECT first + 1000 * n, 't', '"backlog"', now() FROM nextval('idem.outbox_seq') AS first, generate_series(1, 500) AS n;
		SELECT setval('idem.outbox_seq', max(seq)) FROM idem.outbox});
	wait_sent(emit());
	wait_true(q{SELECT count(*) > 0 FROM idem.stopped_topics WHERE topic = 'stuck'});
	write_unnoticed("UPDATE idem.outbox SET published_at = NULL WHERE payload = '\"backlog\"' OR event_id = ANY ('{@{[ join ',', @hidden ]}}')");
	my $offset = -s $node->logfile;
	my $written = $node->safe_psql('postgres', <<'END');
BEGIN;
SELECT FROM generate_series(0, 63) AS slot, idem.find_missed_events(slot);
SELECT sum(n_tup_ins + n_tup_upd) FROM pg_stat_xact_user_tables;
COMMIT
END
	ok(wait_sent($_), 'an event that is hidden above the position is sent too') foreach @hidden;
	wait_true(q{SELECT bool_and(published_at IS NOT NULL) FROM idem.outbox WHERE payload = '"backlog"'});
	cmp_ok($written =~ s/\s//gr, '<=', $is_plain ? 210 : 0, 'and so are 500 that are far apart, with a limited number of writes');
	unlike(slurp_file($node->logfile, $offset), qr/has missed/, 'it does not count as missed');
	is($node->value($missed), 0, 'and the metric is that of the last sweep');

	if ($is_plain)
	{
		stop_relay();
		$node->value('CALL idem.daily_sweep()');
		is($node->value("SELECT count(*) FROM idem.relay_note JOIN idem.outbox USING (seq) WHERE event_id = '$stuck'"), 0,
			'the relay need not reread a stopped topic');
		start_relay();
	}
	$node->value("DELETE FROM idem.outbox WHERE event_id = '$stuck'");
	crash();
	advance();
	return unlike(daily_sweep(), qr/WARNING|scanning the/, 'otherwise the daily sweep causes neither a warning nor a scan');
}

# A long transaction commits while the safety net works out the position, which is far above its event.
sub no_false_alarm
{
	hide_canary();
	my ($writer, $locker, $net) = map { $node->session } 1 .. 3;

	$writer->query('BEGIN');
	my $id = $writer->query(q{SELECT outbox_emit('t', 'late', 'e', '1')});
	advance();
	stop_relay();

	my $offset = -s $node->logfile;
	$net->query('SET client_min_messages = error');
	$locker->query('BEGIN; LOCK idem.relay_report');
	$net->send("SELECT idem.find_missed_events(slot) FROM idem.outbox WHERE event_id = '$canary'");
	wait_true(q{SELECT count(*) > 0 FROM pg_locks WHERE NOT granted AND relation = 'idem.relay_report'::regclass});
	$writer->query("UPDATE idem.outbox SET published_at = now() WHERE event_id = '$canary'; COMMIT");
	$locker->query('COMMIT');
	$net->answer;
	unlike(slurp_file($node->logfile, $offset), qr/has missed/, 'an event that has just committed does not count as missed');
	start_relay();
	return ok(wait_sent($id), 'and is sent');
}

# The standby gets an event, but neither its mark nor the positions that follow.
sub promotion
{
	my $standby = Idem::Cluster->new('standby');

	hide_canary();
	$node->backup('b');
	$standby->init_from_backup($node, 'b', has_streaming => 1);
	$standby->start;
	my $holder = hold('relay-marked');
	my $id = emit();
	wait_held('relay-marked');
	$node->wait_for_catchup($standby, 'replay', $node->lsn('flush'));
	$standby->stop;
	$holder->quit;
	advance();
	$node->stop_relay('postgres');
	$node->crash;

	@$standby{qw(plain kafka)} = @$node{qw(plain kafka)};
	$node = $standby;
	$node->start;
	is($node->value("SELECT published_at IS NULL FROM idem.outbox WHERE event_id = '$id'"), 't', 'an asynchronous standby lacks a mark');
	$node->promote;
	start_relay();
	ok(wait_sent($id), 'it sends that event after its promotion');
	return ok(!reads_old_rows(), 'without a scan');
}
