# No call reads more as the tables grow, whatever the statistics said when its statements were planned.  One session
# repeats each call on small tables until its plans are cached.  Then the tables grow, and the server counts what the
# call reads.
#
# forms: extension
# release: plain

use strict;
use warnings FATAL => 'all';

use PostgreSQL::Test::Utils;
use Test::More;

use Idem::Cluster;

my $ROWS = 1000;	# of each kind, in each table
my $IDS = 16 * $ROWS;	# in the inbox: several parts of a sweep
my $FEW = 500;		# rows that a call may read

my $node = Idem::Cluster->start_new('main', preload => 0, conf => "fsync = off\nstats_fetch_consistency = none\n");
my $session = $node->session;
my $holder = $node->session;
my @tables = map { "idem.$_" } qw(idempotency resolution outbox outbox_once inbox inbox_forgotten inbox_attempt dead_letter);
my $hash = "sha256('')";
my $old = '016f0000-0000-7000-8000-';	# how ids of a day in 2019 begin
my $ordinary = 'c1';	# a principal for which the plain SQL install has fast paths, unlike c

$session->query('SET client_min_messages = error');

# Rows that need no more work.  The owner is their principal, consumer and topic.
sub add_settled
{
	my ($owner, $rows, $ids) = @_;
	my $each = "FROM generate_series(1, $rows) AS n";

	add_completed($owner, 'kept', $rows, '1 day');
	$session->query(<<~"SQL");
		INSERT INTO idem.resolution (principal_id, idempotency_key, verdict, evidence, resolved_by, resolved_at)
			SELECT '$owner', 'kept' || n, 'completed', '{}', 'somebody', now() $each;
		INSERT INTO idem.outbox (topic, published_at) SELECT '$owner', now() $each;
		INSERT INTO idem.outbox_once SELECT '$owner' || n, gen_random_uuid(), '', now() + '1 day' $each;
		INSERT INTO idem.inbox SELECT '$owner', gen_random_uuid(), 64, CASE WHEN n % 200 = 0 THEN '-infinity' ELSE now() END
			FROM generate_series(1, $ids) AS n;
		INSERT INTO idem.inbox_forgotten SELECT '$owner' || n, 0, gen_random_uuid(), gen_random_uuid() $each;
		INSERT INTO idem.inbox_attempt SELECT '$owner', gen_random_uuid(), 1, now() $each;
		INSERT INTO idem.dead_letter SELECT '$owner', gen_random_uuid(), 'applied', 'later', 0, n, '', 1, false, false, now(), now() $each
		SQL
	return;
}

sub add_completed
{
	my ($owner, $name, $rows, $kept_for) = @_;

	$session->query(<<~"SQL");
		INSERT INTO idem.idempotency (principal_id, idempotency_key, request_hash, state, attempt, claim_xid, resource_id, created_at,
			claimed_at, lease_expires_at, completed_at, response_status, response_headers, response_size, response_expires_at, expires_at, sweep_at)
		SELECT '$owner', '$name' || n, $hash, 'COMPLETED', 0, '3', gen_random_uuid(), now(), now(), now(), now(), 200, '[]', 0, ends, ends, ends
		FROM generate_series(1, $rows) AS n, (SELECT now() + '$kept_for') AS t (ends)
		SQL
	return;
}

# Rows that wait for somebody: stale and expired records, parked events, dead and requeued letters.  With the long topic,
# the indexes of open letters get a level more than the primary key, and look more expensive.
sub add_open
{
	my ($owner, $rows) = @_;
	my $each = "FROM generate_series(1, $rows) AS n";

	add_completed($owner, 'expired', $rows, '-1 day');
	$session->query(<<~"SQL");
		INSERT INTO idem.idempotency (principal_id, idempotency_key, request_hash, operation, state, attempt, claim_xid, resource_id,
			created_at, claimed_at, lease_expires_at, sweep_at)
			SELECT '$owner', 'stale' || n, $hash, 'job', 'IN_PROGRESS', 0, '3', gen_random_uuid(), now(), now(), now(), now() + '1 day' $each;
		INSERT INTO idem.outbox (topic, parked_at) SELECT '$owner', now() $each;
		INSERT INTO idem.dead_letter (consumer, event_id, state, topic, kafka_partition, kafka_offset, error, attempts, masked, maybe_applied, key)
			SELECT '$owner', gen_random_uuid(), CASE n % 2 WHEN 0 THEN 'dead' ELSE 'requeued' END, repeat('t', 249), 0, n, '', 1, false, false, int4send(n)
			FROM generate_series(1, 2 * $rows) AS n
		SQL
	return;
}

sub claim { my ($key, $more) = @_; return "idem_try_insert('c', '$key', $hash" . ($more ? ", $more)" : ')') }
sub attempt { my ($key) = @_; return "'c', '$key', :attempt" }
sub fail_message { my ($id, $attempts) = @_; return "inbox_fail('c', 'first', 0, 1, 'no', '$id', 'key', max_attempts => $attempts)" }

# An order in one transaction, its replay, and a claim with a call.  The keys are UUIDs, which have a second spelling.
sub order_calls
{
	my ($principal) = @_;
	my ($order, $call) = map { "'$principal', '$_-0000-4000-8000-#'" } qw(aaaaaaaa bbbbbbbb);

	return (
		[ "an order of $principal", 'BEGIN', "SELECT attempt FROM idem_try_insert($order, $hash)",
			"SELECT idem_complete($order, :attempt, 200, 'done'::text)", 'COMMIT' ],
		[ "a replay for $principal", "SELECT idem_try_insert($order, $hash)" ],
		[ "a call for $principal", "SELECT attempt FROM idem_try_insert($call, $hash, call_timeout => '1 min')",
			'BEGIN', 'SELECT pg_current_xact_id()', "SELECT idem_complete($call, :attempt, 200, 'done'::text)", 'COMMIT' ]);
}

# The name of a call, and its statements.  In them, # is a number that differs in each round.
my @calls = (
	order_calls('c'),
	order_calls($ordinary),
	[ 'claim, renew and confirm', 'SELECT attempt FROM ' . claim('a#', "call_timeout => '1 min'"),
		'SELECT idem_renew(' . attempt('a#') . ')', 'SELECT idem_confirm(' . attempt('a#') . ')',
		'SELECT idem_complete(' . attempt('a#') . ", 200, 'done'::text)" ],
	[ 'replay and lookup', 'SELECT ' . claim('a#'), "SELECT idem_lookup('c', 'a#')" ],
	[ 'claim of a locked record', 'SELECT ' . claim('held') ],
	[ 'idem_try_insert_many', "SELECT idem_try_insert_many('q', ARRAY['b#', 'c#'], ARRAY[$hash, $hash])" ],
	[ 'idem_claim_stale', 'SELECT ' . claim('d#', "'job', lease => '1 us'"), "SELECT idem_claim_stale('job', lease => '1 h')" ],
	[ 'idem_resolve', "SELECT attempt FROM idem_try_insert('q', 'e#', $hash)", "SELECT idem_mark_unknown('q', 'e#', :attempt)",
		"SELECT idem_resolve('q', 'e#', 'completed', '{}', 200, 'done'::text)" ],
	[ 'idem_withdraw', "SELECT idem_withdraw('c', 'f#', 'wrong') FROM " . claim('f#') . " AS c, idem_complete('c', 'f#', c.attempt, 500, ''::text)" ],
	[ 'idem_erase', "SELECT idem_erase('q')" ],
	[ 'a batch of the sweep', "SELECT idem_complete('c', 'g#', attempt, 200, ''::text, retention => '0') FROM " . claim('g#'), 'SELECT idem_sweep(1)' ],
	[ 'once_key', ("SELECT outbox_emit('t', 'k', 'e', '{}', once_key => 'once #')") x 2 ],
	[ 'inbox_apply', "SELECT inbox_apply('c', 'new #')", "SELECT inbox_apply_many('c', ARRAY['new #', 'other #'])" ],
	[ 'inbox_fail', 'SELECT ' . fail_message('again #', 5), 'SELECT ' . fail_message("$old#", 1) ],
	[ 'inbox_requeue', "SELECT inbox_requeue('c', '$old#', evidence => '\"seen\"')" ],
	[ 'inbox_take, and an old id', 'BEGIN', "SELECT inbox_take('c')", "SELECT inbox_apply('c', '$old#')", 'COMMIT' ],
	[ 'inbox_take_from, past other topics', "SELECT inbox_take_from('c', '{z}')" ],
	[ 'inbox_apply_ordered', "SELECT inbox_apply_ordered('c', '{free #}', ARRAY[repeat('t', 249)], '{free}')" ],
	[ 'a held letter', "SELECT inbox_fail('c', repeat('t', 249), 0, 0, 'no', 'ahead #', 'k', max_attempts => 1)",
		"SELECT inbox_apply_ordered('c', '{held #}', ARRAY[repeat('t', 249)], '{k}')", "SELECT inbox_hold('c', repeat('t', 249), 0, 0, 'held #', 'k', '')",
		"SELECT inbox_discard('c', 'ahead #', reason => 'bad')", "SELECT inbox_is_draining('c', repeat('t', 249), '{k}')", "SELECT inbox_take('c')" ],
	[ 'inbox_take_after', "SELECT inbox_take_after('c', '{z}', NULL, 'z', 3)" ],
	[ 'inbox_mark_applied', 'SELECT ' . fail_message('manual #', 1), "SELECT inbox_mark_applied('c', 'manual #', 'by hand')" ],
	[ 'a copy of a letter', 'SELECT ' . fail_message('copy #', 1), "SELECT inbox_apply_ordered('c', '{copy #}', '{z}', '{free}')" ],
	[ 'idem_schedule', ("SELECT idem_schedule('c', 'h#', 'sms', delay => '1 day')") x 2 ],
	[ 'idem_unschedule and idem_cancel', "SELECT idem_unschedule('c', 'h#', 'sms')",
		"SELECT idem_schedule('c', 'i#', 'sms')", "SELECT idem_cancel('c', 'i#', 'by hand')", 'SELECT idem_copy_reason()' ],
	[ 'idem_claim_due', "SELECT idem_schedule('c', 'due#', 'due')", "SELECT idem_claim_due('due', NULL)" ],
	[ 'idem_claim_calls', "SELECT idem_schedule('c', 'w#', 'worked', namespace => 'live')",
		"SELECT idem_claim_calls('worked', 'staging', '1 day')", "SELECT idem_claim_calls('worked', 'live', '1 day')" ],
	[ 'idem_postpone', "SELECT idem_schedule('c', 'put off #', 'put off')",
		"SELECT idem_postpone('c', 'put off #', 'failed')" ],
	[ 'idem_claim_newest', "SELECT idem_schedule('c', 'n#', 'newest')", "SELECT idem_claim_newest('newest')" ],
	[ 'idem_defer', "SELECT idem_defer('c', 'j#', attempt, 'refused', '1 day', not_sent => true) FROM " . claim('j#') ],
	[ 'inbox_discard', 'SELECT ' . fail_message('bad #', 1), "SELECT inbox_discard('c', 'bad #', reason => 'bad')" ],
	[ 'a discard that is undone', "SELECT inbox_requeue('c', 'bad #', evidence => '1')", "SELECT inbox_discard('c', 'bad #', reason => 'bad')" ]);

# These read all that is open, but nothing that is settled.
my @lists = (
	[ 'inbox_requeue of all', "SELECT inbox_requeue('c', dry_run => true)" ],
	[ 'idem_retry', "SELECT idem_mark_unknown('q', 'l#', attempt) FROM idem_try_insert('q', 'l#', $hash)", "SELECT idem_retry('q', 'l#', evidence => '1')" ],
	[ 'idem_take_unresolved', 'SELECT idem_take_unresolved()' ]);

# These are planned in each call.
my @event_calls = (
	[ 'idem_requeue', "INSERT INTO idem.outbox (event_id, topic, parked_at) VALUES ('$old#', 'c', now())", "SELECT idem_requeue('$old#')" ],
	[ 'idem_resend', "UPDATE idem.outbox SET published_at = now() WHERE event_id = '$old#'",
		"SELECT idem_resend('$old#')" ],
	[ 'idem_discard', "UPDATE idem.outbox SET parked_at = now() WHERE event_id = '$old#'",
		"SELECT idem_discard('$old#', reason => 'bad')" ]);
my @event_lists = map { [ "$_ of a topic", "SELECT $_(topic => 'c', dry_run => true)" ] } qw(idem_requeue idem_discard);

# The rows and index entries that were read so far.  A session's own counts move to the shared ones between its transactions.
sub rows_read
{
	my ($tables) = @_;

	return $session->query(<<~"SQL");
		SELECT sum(pg_stat_get_tuples_returned(oid) + pg_stat_get_xact_tuples_returned(oid))
		FROM pg_class WHERE relnamespace = 'idem'::regnamespace AND relkind IN ('r', 'i') AND relname ~ '^($tables)'
		SQL
}

my $round = 0;
my $attempt;

sub run_call
{
	my ($call) = @_;
	my (undef, @statements) = @$call;

	foreach my $statement (@statements)
	{
		my $result = $session->query($statement =~ s/#/sprintf('%012d', $round)/ger =~ s/:attempt/$attempt/r);

		$attempt = $result if $statement =~ /^SELECT attempt/;
	}
	return;
}

sub reads_at_most
{
	my ($most, $tables, $when, @measured) = @_;
	my $before = rows_read($tables);

	foreach my $call (@measured)
	{
		run_call($call);
		my $rows = rows_read($tables) - $before;

		cmp_ok($rows, '<=', $most, "$when: $call->[0] reads $rows rows");
		$before += $rows;
	}
	$round++;
	return;
}

if ($ENV{IDEM_PLAIN})
{
	is($session->query("SELECT idem.is_ordinary('c'), idem.is_ordinary('$ordinary')"), 'f|t', 'control: the principals take different paths');
}

# What the tables hold when they are analyzed.  The empty ones come first, since ANALYZE leaves them their old statistics.
foreach my $case (
	[ 'empty', sub { } ],
	[ 'emptied', sub { add_settled('c', 1, 1); add_open('c', 2); $session->query("DELETE FROM $_") foreach @tables } ],
	[ 'all settled', sub { add_settled('q', 10, 10) } ],
	[ 'all open', sub { add_open('c', 100) } ])
{
	my ($name, $prepare) = @$case;

	$session->query('TRUNCATE ' . join ', ', @tables);
	$prepare->();
	$session->query('ANALYZE ' . join ', ', @tables);
	$session->query("DELETE FROM $_") foreach @tables;

	$session->query("INSERT INTO idem.inbox_forgotten VALUES ('c', idem.inbox_slot('${old}000000000000'), '${old}000000000000', '${old}999999999999')");
	$session->query('SELECT ' . claim('held', "lease => '1 us'"));
	$holder->query("BEGIN; SELECT FROM idem.idempotency WHERE idempotency_key = 'held' FOR UPDATE");
	# A statement may get a generic plan from its sixth call in a session on.
	foreach (1 .. ($round ? 1 : 6))
	{
		run_call($_) foreach @calls, @lists;
		$round++;
	}

	add_settled('c', $ROWS, $IDS);
	add_completed($ordinary, 'kept', $ROWS, '1 day');
	reads_at_most($FEW, '.', "$name, then settled rows", @calls, @lists, @event_calls, @event_lists);
	# Without a relay, nothing says where the waiting events begin.
	reads_at_most($FEW, 'idempotency|dead_letter', "$name, then settled rows", [ 'idem.metrics', 'TABLE idem.metrics' ]);
	add_open('c', $ROWS);
	reads_at_most($FEW, '.', "$name, then open rows", @calls, @event_calls);
	$holder->query('ROLLBACK');
	# It reads the inbox and the smaller tables once.
	reads_at_most($IDS + 10 * $ROWS, '.', $name, [ 'the sweep', 'CALL idem_sweep()' ]);
}

# A generic plan can't know which arguments are given, and so would read the whole outbox.
$session->query('SET plan_cache_mode = force_generic_plan');
reads_at_most($FEW, 'outbox', 'with generic plans', @event_calls);
$session->query('RESET plan_cache_mode');

# The choice of letters leaves out their errors, which together are three times as large as work_mem.
$session->query(<<~"SQL");
	SELECT count(inbox_fail('wordy', 't', 0, n, repeat('e', 1500), max_attempts => 1))
	FROM generate_series(1, 500) AS n;
	SET work_mem = '256kB';
	SET temp_file_limit = 0
	SQL
foreach my $verb (qw(inbox_requeue inbox_discard))
{
	$session->query('BEGIN');
	my $answer = $session->try("SELECT $verb('wordy', reason => 'all')");

	is($answer->{output}, 500, "$verb of many letters needs no temporary file") or diag $answer->{error};
	$session->query('ROLLBACK');
}

$_->quit foreach $session, $holder;
$node->stop;
done_testing;
