# Which databases hold their calls back as copies, with and without a relay, and the commands for calls of
# docs/backups.md and docs/troubleshooting.md, as they stand there, by a role that has only the rights of an operator.
#
# needs: kafka
# forms: extension plain

use strict;
use warnings FATAL => 'all';

use PostgreSQL::Test::Utils;
use Test::More;

use Idem::Cluster;
use Idem::Kafka;
use Idem::Readme;
use Idem::Session;
use Idem::Wait;

my $node = Idem::Cluster->start_new('main', preload => 0, conf => "fsync = off\nwal_level = replica\nmax_wal_senders = 4\n");
$node->value(<<~'SQL');
	CREATE ROLE shop_app LOGIN; SELECT idem.grant_rights('application', 'shop_app');
	CREATE ROLE shop_operator LOGIN; SELECT idem.grant_rights('operator', 'shop_operator')
	SQL

sub reason
{
	my ($server, $database) = @_;

	return $server->safe_psql($database, q{SET ROLE shop_app; SELECT coalesce(idem_copy_reason(), 'none')});
}

sub clone
{
	my ($server, $database, $template) = @_;

	$server->leave($template);
	$server->safe_psql('template1', "CREATE DATABASE $database TEMPLATE $template");
	return;
}

sub is_held_until_resume
{
	my ($server, $database, $reason) = @_;

	is(reason($server, $database), $reason, "$database: it is a copy") foreach 1 .. 2;
	$server->value('SELECT idem_resume()', $database);
	is(reason($server, $database), 'none', "$database: until it is resumed");
	return;
}

my $schedule = q{SELECT idem_schedule('p', 'k', 'refund')};

clone($node, 'tenant', 'postgres');
$node->value($schedule, 'tenant');
is(reason($node, 'tenant'), 'none', 'a clone of an empty template is no copy');
$node->value('GRANT CONNECT ON DATABASE tenant TO shop_app');
is(reason($node, 'tenant'), 'none', 'also after a GRANT on it');
$node->value(q{SELECT idem_pause(reason => 'maintenance')}, 'tenant');
is(reason($node, 'tenant'), 'none', 'or during a pause');

clone($node, 'staging', 'tenant');
is_held_until_resume($node, 'staging', 'clone');

foreach my $namespace (qw(live staging))
{
	$node->value("SELECT idem_schedule('$namespace', 'k', 'refund', namespace => 'shop/$namespace')", 'staging');
}
$node->value(<<~'SQL', 'staging');
	SELECT idem_mark_unknown(principal_id, idempotency_key, attempt) FROM idem.idempotency WHERE principal_id <> 'p'
	SQL
$node->value((blocks('Calls of another namespace', 'sql'))[0], 'staging');
is($node->value(q{SELECT principal_id FROM idem.idempotency WHERE state = 'UNKNOWN'}, 'staging'), 'staging',
	"one statement closes the original's UNKNOWN records, and leaves the copy's own");

clone($node, 'marked', 'postgres');
$node->value("SELECT idem.mark_for_tests(); $schedule", 'marked');
clone($node, 'marked_clone', 'marked');
is(reason($node, 'marked_clone'), 'none', 'a database for tests is no copy');

my $dump = PostgreSQL::Test::Utils::tempdir() . '/tenant.dump';
$node->value('CREATE DATABASE restored');
system_or_bail('pg_dump', '-Fc', '-f', $dump, $node->connstr('tenant'));
system_or_bail('pg_restore', '-d', $node->connstr('restored'), $dump);
like($node->value((blocks('Calls in a copy', 'sql'))[0], 'restored'), qr/^p\|k\|refund\|[-0-9a-f]{36}\|/, 'its open calls are listed');
like($node->value('BEGIN; DELETE FROM idem.paused; SELECT hint FROM idem.relay_status; ROLLBACK', 'restored'),
	qr/is a copy.*open calls.*backups\.md.*SELECT idem_resume/, 'before a relay connects, the hint says that it is a copy')
  if $node->{plain};
is_held_until_resume($node, 'restored', 'restored copy');

unless ($node->{plain})
{
	my $recovered = Idem::Cluster->new('recovered');

	$node->backup('backup');
	$recovered->init_from_backup($node, 'backup');
	$recovered->set_standby_mode;
	$recovered->append_conf('postgresql.conf', "recovery_target = immediate\nrecovery_target_action = pause\n");
	$recovered->start;
	is($recovered->try('SELECT idem_copy_reason()')->{sqlstate}, '25006', 'a standby gives no answer');
	$recovered->value('SELECT pg_wal_replay_resume()');
	wait_until('the recovery has ended', sub { return $recovered->value('SELECT pg_is_in_recovery()') eq 'f' });
	is_held_until_resume($recovered, 'postgres', 'recovered copy');
	$recovered->stop;
}

# A relay must not make the clone an original.
my $relayed = Idem::Cluster->start_new('relayed', kafka => Idem::Kafka->new, extension => 0, conf => "fsync = off\n");
$relayed->value('CREATE ROLE shop_app; CREATE DATABASE production');
$relayed->install('production');
$relayed->value("SELECT idem.grant_rights('application', 'shop_app'); $schedule", 'production');
clone($relayed, 'with_relay', 'production');
$relayed->{plain} ? $relayed->start_relay('with_relay') : $relayed->set('idem.databases' => 'with_relay');
# In the plain SQL install, the status of a copy is "paused" even without a relay.
wait_until('the relay has looked', sub { return $relayed->value('SELECT reason FROM idem.paused', 'with_relay') });
is_held_until_resume($relayed, 'with_relay', 'clone');
$relayed->stop_relay('with_relay');
$relayed->stop;

my $operator = Idem::Session->new($node->connstr('postgres') . ' user=shop_operator');
$node->value(<<~'SQL');
	SELECT idem_mark_unknown('p', n, attempt, CASE WHEN n < 3 THEN 'ConnectionError: connection refused' ELSE 'ReadTimeout' END)
	FROM generate_series(1, 3) AS n, idem_try_insert('p', n, sha256(''), 'sms', call_timeout => '1 s');
	UPDATE idem.idempotency SET call_deadline = now() - interval '1 hour', unknown_at = '2026-11-30 15:00+00';
	SELECT idem_defer('dana', 'key-10', attempt, 'APIError: HTTP 500', '10 min')
	FROM idem_try_insert('dana', 'key-10', sha256(''), 'payment', call_timeout => '1 hour', dedup_window => '1 day');
	UPDATE idem.idempotency SET unknown_at = unknown_at - interval '10 min' WHERE principal_id = 'dana'
	SQL
my ($alerts) = blocks('What to alert on', 'sql');
my ($failing, $cancel) = blocks('A call keeps failing', 'sql');
my ($reasons, $dry_run, $retry) = blocks('Send UNKNOWN calls again', 'sql');
like($operator->query($alerts), qr/^idem_operation_failing_seconds\|[\d.]+\|payment$/m,
	'a call that keeps failing raises an alert');
my ($no_webhooks) = PostgreSQL::Test::Utils::slurp_file('docs/monitoring.md') =~ /`(AND labels [^`]+)`/ or die;
my $every_alert = $operator->query("SELECT name FROM (@{[ $alerts =~ s/;//r ]}) AS a ORDER BY 1");
foreach my $operation (qw(webhook payment))
{
	my $query = $alerts =~ s/;//r =~ s/ END/ END $no_webhooks/r =~ s/webhook/$operation/r;
	is($operator->query("SELECT name FROM ($query) AS a ORDER BY 1"),
		$operation eq 'payment' ? $every_alert =~ s/idem_operation_failing_seconds\n?//r : $every_alert,
		"the guide's condition for $operation leaves out only that operation");
}
like($operator->query($failing), qr/\Apayment\|APIError: HTTP 500\|1\|[^\n]+\z/, 'and shows its reason');
is($operator->query($cancel), 'UNKNOWN', 'an operator stops it');
like($operator->query($reasons), qr/^sms\|ConnectionError: connection refused\|2\|/m, 'UNKNOWN records are grouped by reason');
is($operator->query($dry_run . $retry), "2\n2", 'those of one reason are retried');
is($node->value(q{SELECT idempotency_key FROM idem_claim_stale('sms', 10) WHERE run ORDER BY 1}), "1\n2", 'and are due');
is($node->value('SELECT verdict, resolved_by, count(*) FROM idem.resolution GROUP BY 1, 2 ORDER BY 1'),
	"discarded|shop_operator|1\nrequeued|shop_operator|2", 'the audit log has both');

# The provider has acted this time, and the answer was lost.
$node->value(<<~'SQL');
	SELECT idem_before_call('p', idempotency_key, attempt, '1 s') FROM idem.idempotency WHERE operation = 'sms' AND state = 'IN_PROGRESS';
	SELECT idem_mark_unknown('p', idempotency_key, attempt, 'ConnectionError: connection refused')
	FROM idem.idempotency WHERE operation = 'sms' AND state = 'IN_PROGRESS';
	UPDATE idem.idempotency SET call_deadline = now() - interval '1 hour', unknown_at = '2026-11-30 16:00+00' WHERE operation = 'sms'
	SQL
is($operator->try($retry)->{sqlstate}, 'P0002', 'a repeat of the command sends no later attempt again');

$node->value(<<~'SQL');
	SELECT idem_schedule('tenant-7', n, 'refund') FROM generate_series(1, 101) AS n;
	UPDATE idem.idempotency SET created_at = CASE idempotency_key WHEN '101' THEN timestamptz '2026-11-30 13:00+00' ELSE '2026-11-30 14:01+00' END
	WHERE principal_id = 'tenant-7';
	SELECT idem_before_call(principal_id, idempotency_key, attempt, '1 hour') FROM idem_claim_stale('refund', 1)
	SQL
my ($whose, $cancel_batch) = blocks('Cancel a batch of calls', 'sql');
like($operator->query($whose), qr/\Arefund\|tenant-7\|101\|0\|/, 'open calls are counted by principal');
$operator->query('BEGIN');
is($operator->try($cancel_batch)->{sqlstate}, '2D000', 'the batch commits each call, so it refuses one transaction');
$operator->query('ROLLBACK');
my $cancelled = $operator->try($cancel_batch);
like($cancelled->{error}, qr/too late for tenant-7 1$/m, 'the cancellation of a batch names a call that is running');
is($node->value(q{SELECT response_status, count(*) FROM idem.idempotency WHERE principal_id = 'tenant-7' GROUP BY 1 ORDER BY 1}),
	"410|99\n|2", 'and cancels the others of that batch');

# The recovery of docs/other-languages.md, after evidence has cleared a record's window.
my ($payments, $first, $second) = blocks('A call in SQL', 'sql');
my ($recovery) = blocks('Recovery in SQL', 'sql');
$node->safe_psql('postgres', "$payments$first\\set approved 0\n\\set declined 1\n$second");
$node->value(q{UPDATE idem.idempotency SET call_deadline = now() - interval '1 hour' WHERE principal_id = 'asha'});
$operator->query(q{SELECT idem_withdraw('asha', 'key-2', 'wrong', evidence => '{"charges": 0}')});
$node->safe_psql('postgres', $recovery);
$node->value(q{UPDATE idem.idempotency SET lease_expires_at = '2000-01-01' WHERE principal_id = 'asha'});
is($node->value(q{SELECT idempotency_key, run FROM idem_claim_stale('payment')}), 'key-2|t',
	'a repaired call that recovery has left without an answer is made again');

# Its claim and its recovery set only a pending row to UNKNOWN.
foreach my $case ([ claim => $first ], [ recovery => $recovery ])
{
	my ($name, $listing) = @$case;

	foreach my $states ([qw(PENDING UNKNOWN)], [qw(AUTHORIZED AUTHORIZED)])
	{
		my ($before, $after) = @$states;

		$node->value(q{DELETE FROM idem.idempotency WHERE operation = 'payment'; TRUNCATE payment});
		$node->safe_psql('postgres', $first);
		$node->value(qq{UPDATE payment SET state = '$before';
			UPDATE idem.idempotency SET dedup_until = now(), lease_expires_at = '2000-01-01'
			WHERE operation = 'payment'});
		$node->safe_psql('postgres', $listing);
		is($node->value('SELECT r.state, p.state, customer, amount FROM payment AS p
			JOIN idem.idempotency AS r ON resource_id = payment_id'),
			"UNKNOWN|$after|asha|4990", "the $name makes a call UNKNOWN, and its $before row is then $after");
	}
}

done_testing();
