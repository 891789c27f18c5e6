# With ten times the rows, a start, a scrape, an order, a claim, a resume and a swept row read at most 1.5 times the pages.
#
# needs: kafka
# forms: extension plain

use strict;
use warnings FATAL => 'all';

use List::Util qw(min);
use PostgreSQL::Test::Utils;
use Test::More;

use Idem::Cluster;
use Idem::Kafka;
use Idem::Wait;

# A scrape reads 10,000 events and samples the rest of each day, so a day of the small outbox must have more.  The
# extension's samples grow with the logarithm of that rest.
my ($SMALL, $LARGE) = (30_000, 300_000);

my $kafka = Idem::Kafka->new;
$kafka->create_topic('orders', 1);
# A session's counters lack the pages that its parallel workers have read.
my $node = Idem::Cluster->start_new('main', kafka => $kafka,
	conf => "fsync = off\nshared_buffers = 128MB\nmax_parallel_workers_per_gather = 0\nidem.inbox_retention = 8d\n");
$node->safe_psql('postgres', slurp_file('test/bench/size.sql'));

my ($small, $large) = map { measure($_) } $SMALL, $LARGE;
foreach my $case (sort keys %$small)
{
	ok($large->{$case} > 0 && $large->{$case} <= 1.5 * $small->{$case}, "$case: $small->{$case} pages, then $large->{$case}");
}
resume_compiles_nothing();
resend_reads_once();
$node->stop;
done_testing;

# ---- steps ----

sub wait_true
{
	my ($sql) = @_;

	return wait_until($sql, sub { return $node->value($sql) eq 't' });
}

# A session reports its pages before it leaves pg_stat_activity.
sub stop_relay
{
	$node->{plain} ? $node->stop_relay('postgres') : $node->set('idem.databases' => '');
	return wait_true(q{SELECT count(*) = 0 FROM pg_stat_activity WHERE 'idem relay' IN (backend_type, usename)});
}

sub start_relay { return $node->{plain} ? $node->start_relay('postgres') : $node->reset('idem.databases') }

sub publish_one
{
	my $id = $node->emit('orders', payload => '1');

	return wait_true("SELECT published_at IS NOT NULL FROM idem.outbox WHERE event_id = '$id'");
}

# The first call also fills caches, and any call may happen to split a page.
sub pages_of
{
	my ($sql) = @_;

	return min split /\n/, $node->value("SELECT size.pages_of(\$\$$sql\$\$);\n" x 3);
}

sub measure
{
	my ($rows) = @_;

	stop_relay();
	$node->value("CALL size.fill_records($rows, $rows * 3 / 4); CALL size.fill_events($rows, 2); CALL size.fill_ids($rows)");
	$node->value('SET default_statistics_target = 10; ANALYZE idem.idempotency, idem.outbox, idem.inbox');
	return { sweep($rows), first_event(), pause_and_resume(), scrape(), order(), backlog($rows / 20) };
}

# ---- cases, which give their names and pages ----

sub sweep
{
	my ($rows) = @_;
	my $dump = $node->session;
	my $so_far = q{SELECT size.pages_so_far('^idempotency'), size.pages_so_far('^inbox')};

	$dump->query('BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT 1');
	my @before = split /\|/, $node->value($so_far);
	my ($records, undef, undef, $ids) = split /\|/, $node->value('CALL idem_sweep()');
	my @after = split /\|/, $node->value($so_far);
	$dump->quit;
	is($records, $rows * 3 / 4, "$rows rows: the sweep removes the expired records");
	return (
		'1,000 swept records beside a snapshot' => int(1000 * ($after[0] - $before[0]) / $records),
		'1,000 swept ids beside a snapshot' => int(1000 * ($after[1] - $before[1]) / $ids));
}

# Indexes are left out, since idem-relay reads them at each poll, however long this takes.
sub first_event
{
	start_relay();
	publish_one();
	wait_true('SELECT size.position_is_stored()');
	stop_relay();
	$node->value('CHECKPOINT; CALL size.emit_ahead()');
	$node->crash;
	$node->start;
	start_relay();
	wait_true('SELECT published > 0 FROM idem.relay_state()');
	stop_relay();
	return ('the first event after a crash' => $node->value(q{SELECT size.pages_so_far('^outbox_\d+$')}));
}

sub pause_and_resume
{
	start_relay();
	publish_one();
	return ('a pause and resume' => pages_of('SELECT idem_pause(); SELECT idem_resume()'));
}

sub scrape
{
	$node->value('CALL size.hold_event()');
	publish_one();
	wait_true('SELECT waiting = 1 AND held_keys = 1 FROM idem.relay_status');
	return (
		'a scrape with a stuck event' => pages_of('TABLE idem.metrics'),
		'idem_health with a stuck event' => pages_of(q{SELECT idem_health('3 days')}));
}

sub order
{
	stop_relay();
	return ('an order' => pages_of('SELECT size.place_order()'));
}

sub backlog
{
	my ($mails) = @_;

	$node->value(<<~"SQL");
		INSERT INTO idem.idempotency (principal_id, idempotency_key, request_hash, operation, state, attempt, claim_xid,
			resource_id, created_at, claimed_at, lease_expires_at, yielded)
		SELECT 'p', n, sha256(''), 'mail', 'IN_PROGRESS', 0, '3', gen_random_uuid(), now(), now(), clock_timestamp(), true
		FROM generate_series(1, $mails) AS n;
		SELECT idem_schedule('p', 'refund-' || n, 'refund') FROM generate_series(1, 3) AS n;
		SELECT idem_mark_unknown('p', 'lost', attempt) FROM idem_try_insert('p', 'lost', sha256(''), 'refund')
		SQL
	my %pages = (
		"a claim beside another operation's backlog" => pages_of(q{SELECT idem_claim_stale('refund', lease => '1 h')}),
		'idem_list_unknown beside it' => pages_of(q{SELECT idem_list_unknown('refund')}));

	is($node->value(q{SELECT count(*) FROM idem.idempotency WHERE lease_expires_at > now() + '30 min'}), 3, 'each claim got a refund');
	is($node->value(q{SELECT value FROM idem.metrics WHERE name IN ('idem_records_stale', 'idem_records_unknown') ORDER BY name}),
		min($mails, 10_000) . "\n1", "the metrics count an UNKNOWN record behind $mails due calls");
	return %pages;
}

# ---- cases of the large tables alone ----

# With a hundredth of the default threshold, the server compiles what it would for 30 million rows.
sub is_compiled
{
	my ($sql) = @_;
	my $offset = -s $node->logfile;

	$node->safe_psql('postgres', <<~"SQL");
		LOAD 'auto_explain';
		SET auto_explain.log_min_duration = 0;
		SET auto_explain.log_nested_statements = on;
		SET jit = on;
		SET jit_above_cost = 1000;
		$sql
		SQL
	return scalar(slurp_file($node->logfile, $offset) =~ /^\s*JIT:/m);
}

sub resume_compiles_nothing
{
  SKIP:
	{
		skip 'this server has no JIT', 2 if $node->value('SET jit = on; SELECT pg_jit_available()') eq 'f';
		ok(is_compiled('SELECT sum(tries) FROM idem.idempotency'), 'control: a scan is compiled');
		ok(!is_compiled('SELECT idem_pause(); SELECT idem_resume()'), 'a pause and resume compile nothing');
	}
	return;
}

sub resend_reads_once
{
	my $resend = q{SELECT size.pages_of($$SELECT idem_resend(since => now() + '1 day', expected => 2, dry_run => DRY)$$)};
	my $around_midnight = "seq IN ($LARGE / 2, $LARGE / 2 + 1)";

	$node->value("UPDATE idem.outbox SET published_at = now() + '2 days' WHERE $around_midnight");
	my ($count, $change) = map { $node->value($resend =~ s/DRY/$_/r) } qw(true false);
	cmp_ok($change, '<', 1.5 * $count, 'a resend by time reads the outbox only for its count');
	return is($node->value("SELECT count(DISTINCT slot) FROM idem.outbox WHERE $around_midnight AND published_at IS NULL"), 2,
		'and finds events of earlier days that were published late');
}
