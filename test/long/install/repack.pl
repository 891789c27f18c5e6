# PostgreSQL 19's REPACK (CONCURRENTLY) of each table, beside claims, the relay, the inbox and idem-audit.  A snapshot from
# before it sees the table as empty, which must not let a request or an event take effect twice.
#
# needs: kafka audit by_name
# forms: extension plain

use strict;
use warnings FATAL => 'all';

use IPC::Run ();
use PostgreSQL::Test::Utils;
use Test::More;

use Idem::Cluster;
use Idem::Events;
use Idem::Kafka;
use Idem::Wait;

plan skip_all => 'REPACK came with PostgreSQL 19' if (run_command([qw(psql --version)]))[0] =~ /\) 1[5-8]\b/;

my $kafka = Idem::Kafka->new;
$kafka->create_topic('t', 2);
my $node = Idem::Cluster->start_new('main', kafka => $kafka, conf => "fsync = off\nwal_level = logical\nmax_wal_senders = 4\n");
$node->value(<<'EOF_SQL');
CREATE TABLE orders (key text, event_id uuid);
CREATE TABLE seats (event_id uuid);
CREATE FUNCTION place(key text) RETURNS void LANGUAGE plpgsql AS $$
DECLARE
	claim CONSTANT record := idem_try_insert('p', key, sha256(''), 'order');
BEGIN
	IF claim.run THEN
		INSERT INTO orders VALUES (key, outbox_emit('t', right(key, 1), 'placed', '{}', once_key => key, ordered => true));
		PERFORM idem_complete('p', key, claim.attempt, 201, 'done');
	END IF;
	INSERT INTO seats SELECT event_id FROM orders WHERE CASE WHEN orders.key = place.key THEN inbox_apply('c', event_id) END;
END
$$;
CREATE INDEX ON orders (key);
EOF_SQL
$node->value(q{SELECT place('first')});

old_snapshot('idempotency', q{SELECT outcome FROM idem_try_insert('p', 'first', sha256(''), 'order')});
old_snapshot($node->value('SELECT relname FROM idem.inbox JOIN pg_class AS c ON c.oid = inbox.tableoid'), q{SELECT inbox_apply('c', event_id) FROM orders});
old_snapshot('outbox_once', q{SELECT outbox_emit('t', 'k', 'placed', '{}', once_key => 'first')});
wrong_answer();
under_load();
$node->stop;
done_testing;

sub old_snapshot
{
	my ($table, $repeat) = @_;
	my $session = $node->session;

	$session->query('BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT 1');
	$node->value("REPACK (CONCURRENTLY) idem.$table");
	is($session->query("SELECT count(*) FROM idem.$table"), 0, "an older snapshot sees idem.$table as empty");
	is($session->try($repeat)->{sqlstate}, '40001', 'and a repeat under it is told to run again');
	$session->quit;
	return;
}

# The reason for the manual's warning.
sub wrong_answer
{
	my $session = $node->session;

	$node->value(q{SELECT idem_schedule('p', 'later', 'sms', delay => '1 d')});
	$session->query('BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT 1');
	$node->value('REPACK (CONCURRENTLY) idem.idempotency');
	is($session->query(q{SELECT idem_unschedule('p', 'later', 'sms')}), 'absent', 'an older snapshot does not find a scheduled call to remove');
	$session->quit;
	return;
}

sub audit
{
	my $database = $node->connstr('postgres');

	IPC::Run::run([ $ENV{IDEM_AUDIT}, '--from', $database, '--to', $database, qw(--topic t --consumer c --grace 0 --format csv) ],
		'>', \my $found, '2>', \my $notes);
	like($found, qr/\Astate,/, 'idem-audit gives a report') or diag $notes;
	return $found;
}

sub under_load
{
	my $folder = PostgreSQL::Test::Utils::tempdir();
	my @tables = split /\n/, $node->value(<<'END');
SELECT relname FROM pg_class AS c
WHERE relnamespace = 'idem'::regnamespace AND relkind = 'r' AND (NOT relispartition OR pg_relation_size(c.oid) > 0)
END
	append_to_file("$folder/$_", "\\set key random(1, 3000)\nBEGIN ISOLATION LEVEL $_;\nSELECT place(:key::text);\nCOMMIT;\n") foreach 'READ COMMITTED', 'REPEATABLE READ';
	my $load = IPC::Run::start([ qw(pgbench -n -c 4 -R 100 -T 600), (map { ('-f', "$folder/$_") } 'READ COMMITTED', 'REPEATABLE READ'), $node->connstr('postgres') ],
		'>&', \my $printed);
	my (%repacked, @lost);

	foreach my $table ((@tables) x 3)
	{
		my $repack = $node->session;

		$repack->send("REPACK (CONCURRENTLY) idem.$table");
		push @lost, grep { /^missing/ } split /\n/, audit();
		my $answer = $repack->answer;
		$repacked{$table}++ unless $answer->{sqlstate};
		note "$table: $answer->{error}" if $answer->{sqlstate};
		$repack->quit;
	}
	$load->kill_kill;
	unlike($printed // '', qr/ERROR/, 'no transaction fails, except to run again');
	ok($repacked{idempotency} && grep({ /^outbox_\d/ } keys %repacked) && grep({ /^inbox_\d/ } keys %repacked), 'repacked: ' . join ' ', sort keys %repacked);

	wait_until('the load has ended', sub { return !$node->value(q{SELECT count(*) FROM pg_stat_activity WHERE application_name = 'pgbench'}) });
	$node->wait_published;
	my $orders = $node->value('SELECT count(DISTINCT key) FROM orders');
	is($node->value('SELECT (SELECT count(*) FROM orders), count(*), count(DISTINCT event_id) FROM seats'), "$orders|$orders|$orders",
		"each of $orders keys has one order and one seat");
	delivered_ok(compare($node, $kafka, 't'), 'and one event', rows => $orders, published => $orders);
	is_deeply(\@lost, [], 'idem-audit has reported no event as missing');
	return;
}
