# An idle idem-relay only asks whether a poll would find anything, and that question hides neither work nor a fault of
# its session.
#
# needs: kafka relay
# forms: plain

use strict;
use warnings FATAL => 'all';

use List::Util qw(uniq);
use PostgreSQL::Test::Utils;
use Test::More;

use Idem::Cluster;
use Idem::Consumer;
use Idem::Kafka;
use Idem::Relay;
use Idem::Wait;

my $kafka = Idem::Kafka->new;
$kafka->create_topic('t', 1);
my $node = Idem::Cluster->start_new('main', plain => 1, kafka => $kafka,
	conf => "fsync = off\nlog_statement = all\nwal_level = replica\nmax_wal_senders = 4\n");
$node->value('CREATE TABLE other (n integer)');

sub event
{
	my ($key, $value) = @_;

	return "SELECT outbox_emit('t', '$key', 'e', '$value');";
}

# Waits until the relay has asked so many times in a row, from now on, without beginning a transaction.
sub wait_idle
{
	my ($questions, $meanwhile) = @_;
	my $offset = -s $node->logfile;

	return wait_until("the relay has asked $questions times without a poll", sub {
		$node->value($meanwhile) if $meanwhile;
		my $since_begin = slurp_file($node->logfile, $offset) =~ s/.*execute <unnamed>: BEGIN//sr;
		my $asked = () = $since_begin =~ /execute .* SELECT FROM idem\.relay_poll/g;

		return ($asked >= $questions, $asked);
	});
}

# Runs a statement while the relay is idle.  Nothing else then makes it poll, and yet the key's events must arrive.
sub publishes
{
	my ($session, $statement, $key, $expected) = @_;

	wait_idle(2);
	$session->query($statement);
	$node->wait_published;
	return is(join(' ', uniq map { $_->{value} } grep { $_->{key} eq $key } read_topic($kafka, 't')), $expected, $key);
}

my $writer = $node->session;
my $late = $node->session;

ok(wait_idle(5, 'INSERT INTO other VALUES (1)'), 'commits without events cause no poll');
publishes($writer, event('an event', 1), 'an event', 1);

# ---- transactions that the last poll saw running ----

$late->query('BEGIN;' . event('a prepared commit', 1) . q{PREPARE TRANSACTION 'late'});
$late->query('BEGIN;' . event('a late commit', 2));
publishes($writer, event('a late commit', 1), 'a late commit', 1);
publishes($late, 'COMMIT', 'a late commit', '1 2');
publishes($late, q{COMMIT PREPARED 'late'}, 'a prepared commit', 1);

# ---- rows that are no work ----

my $entries_read = q{SELECT sum(idx_tup_read) FROM pg_stat_all_indexes WHERE relname ~ '^outbox_\d\d$'};
my $insert = q{INSERT INTO idem.outbox (topic, published_at) SELECT 't', now() FROM generate_series(1, 1000)};
foreach my $case ([ 'published rows', $insert ], [ 'the rows of a running transaction', "BEGIN; $insert" ])
{
	my ($rows, $statements) = @$case;
	my $before = $node->value_at_rest($entries_read);

	$late->query($statements);
	$writer->query('INSERT INTO other VALUES (1)');
	wait_idle(6);
	cmp_ok($node->value_at_rest($entries_read) - $before, '<', 4000, "$rows are not read by each question");
}
$late->query('ROLLBACK');

# ---- an operator's work ----

$writer->query(q{INSERT INTO idem.outbox (topic, partition_key, payload, parked_at)
	VALUES ('t', 'a requeue', '1', now())});
publishes($writer, q{SELECT idem_requeue(topic => 't', reason => 'a test')}, 'a requeue', 1);

$writer->query('SELECT idem_pause()');
$node->wait_state('paused');
$writer->query(event('a resume', 1));
publishes($writer, 'SELECT idem_resume()', 'a resume', 1);

# ---- a change of day ----

my $tomorrow = $node->value('SELECT (idem.outbox_slot() + 1) % 64');
my $next_day = "CREATE OR REPLACE FUNCTION idem.outbox_slot() RETURNS smallint LANGUAGE SQL RETURN $tomorrow;";
$late->query('BEGIN;' . event('a commit of yesterday', 1));
publishes($writer, $next_day . event('a change of day', 1), 'a change of day', 1);
publishes($late, 'COMMIT', 'a commit of yesterday', 1);

# ---- SERIALIZABLE as the default ----

# The predicate locks of a transaction stay for as long as one runs that overlaps with it.
$late->query('BEGIN ISOLATION LEVEL SERIALIZABLE; SELECT 1');
$node->set(default_transaction_isolation => 'serializable');
my $offset = -s $node->logfile;
wait_until('the relay has polled three times', sub {
	return 3 <= (() = slurp_file($node->logfile, $offset) =~ /execute .* AS fault/g);
});
is($late->query(q{SELECT relname FROM pg_locks JOIN pg_class ON oid = relation
	WHERE mode = 'SIReadLock' AND relkind <> 'S'}), '', 'under SERIALIZABLE, the question reads no table');
$late->query('COMMIT');
$node->reset('default_transaction_isolation');

# ---- faults of the session ----

# The check for a due sweep writes, and so would notice a read-only server too.
$node->value('CREATE OR REPLACE FUNCTION idem.relay_sweep_due(done boolean) RETURNS text LANGUAGE SQL RETURN NULL');
my $relay = $node->{relay}{postgres};
wait_idle(6);
$node->set(default_transaction_read_only => 'on');
ok($relay->wait_logged(qr/giving up the connection.*\n.*read-only/), 'it leaves a server that has become read-only');
$node->reset('default_transaction_read_only');

wait_idle(2);
my $protocol = 'CREATE OR REPLACE FUNCTION idem.relay_protocol() RETURNS integer LANGUAGE SQL IMMUTABLE RETURN';
my $current = $node->value('SELECT idem.relay_protocol()');
$node->value("$protocol 99");
ok($relay->wait_logged(qr/"idem relay" .* exited with exit code 1/), 'and exits after an update to another protocol');
$node->stop_relay('postgres');
$node->value("$protocol $current");

# ---- a promotion ----

$node->backup('b');
my $standby = Idem::Cluster->new('standby');
$standby->init_from_backup($node, 'b', has_streaming => 1);
$standby->start;
my $both = sprintf q{host=%s,%s port=%d,%d dbname=postgres user='idem relay'},
  $node->host, $standby->host, $node->port, $standby->port;
$relay = Idem::Relay->start([ '--dbname', $both, '--brokers', $kafka->brokers ]);
$late->query('BEGIN;' . event('a promotion', 1) . q{PREPARE TRANSACTION 'across'});
$_->quit foreach $writer, $late;
$node->wait_for_catchup($standby, 'replay', $node->lsn('flush'));
wait_idle(2);
$node->stop('immediate');
$standby->promote;
$node = $standby;
$writer = $node->session;
publishes($writer, q{COMMIT PREPARED 'across'}, 'a promotion', 1);
publishes($writer, event('a promotion', 2), 'a promotion', '1 2');

$writer->quit;
$relay->end('TERM');
$node->stop;
done_testing;
