# Invalid indexes, as concurrent index commands leave them when they time out, break no view, function or relay.
#
# needs: kafka
# forms: extension
# release: plain

use strict;
use warnings FATAL => 'all';

use Test::More;

use Idem::Cluster;
use Idem::Events;
use Idem::Kafka;
use Idem::Wait;

my $kafka = Idem::Kafka->new;
$kafka->create_topic($_, 1) foreach qw(t parked);
my $node = Idem::Cluster->start_new('main', kafka => $kafka, conf => "fsync = off\n");
$node->allow_set;
my ($dba, $holder) = map { $node->session } 1 .. 2;

my $today = $node->value('SELECT idem.outbox_slot()');
my $old_slot = ($today + 59) % 64;
my ($leaf, $old_leaf) = map { sprintf 'idem.outbox_%02d', $_ } $today, $old_slot;
$node->value(q{SELECT inbox_apply('c', 'first')});
my @tables = ($leaf, $old_leaf, split /\n/, $node->value(<<'END'));
SELECT DISTINCT indrelid::regclass FROM pg_index JOIN pg_class AS c ON c.oid = indrelid
WHERE relnamespace = 'idem'::regnamespace AND relkind = 'r' AND NOT relispartition
UNION SELECT tableoid::regclass FROM idem.inbox
END
$node->value(q{INSERT INTO idem.outbox (topic, payload, parked_at) VALUES ('parked', '1', now())});
my $round = 0;

# A holder's lock or snapshot decides in which phase a command times out.  It leaves indexes that are live, or ready too.
foreach my $phase (
	[ 'before the build', 'LOCK TABLE %s IN ROW EXCLUSIVE MODE', '_ccnew', 'NOT indisready' ],
	[ 'after the build', 'SET TRANSACTION ISOLATION LEVEL REPEATABLE READ; SELECT FROM pg_am LIMIT 0 -- %s', '_ccnew', 'indisready' ],
	[ 'after the swap', 'LOCK TABLE %s IN ACCESS SHARE MODE', '_ccold', 'indisready' ])
{
	my ($when, $hold, $suffix, $state) = @$phase;

	leave_invalid("REINDEX TABLE CONCURRENTLY $_", sprintf($hold, $_), "indrelid = '$_'::regclass AND indexrelid::regclass::text ~ '$suffix' AND $state")
	  foreach @tables;
	# The leftovers are now older than the indexes in use.
	$dba->query("SET client_min_messages = error; REINDEX TABLE CONCURRENTLY $leaf;");
	works("REINDEX, $when");
}

$node->while_relay_held(\&drop_leftovers);
leave_invalid("CREATE INDEX CONCURRENTLY by_$_->[0] ON $leaf USING $_->[1] ($_->[0])", "LOCK TABLE $leaf IN ROW EXCLUSIVE MODE",
	"indexrelid = to_regclass('idem.by_$_->[0]')")
  foreach [qw(topic btree)], [qw(seq hash)];
$dba->query("REINDEX TABLE CONCURRENTLY $leaf");
works('CREATE INDEX');
$node->while_relay_held(sub { $dba->query("REINDEX TABLE $leaf") });
works('CREATE INDEX, and a REINDEX that makes its leftovers valid');

leave_invalid("DROP INDEX CONCURRENTLY idem.$_->[1]", "LOCK TABLE idem.$_->[0] IN ACCESS SHARE MODE", "indexrelid = to_regclass('idem.$_->[1]')")
  foreach [qw(idempotency idempotency_unsettled)], [qw(idempotency idempotency_sweep)], [qw(resolution resolution_record)],
  [qw(dead_letter dead_letter_open)], [qw(dead_letter dead_letter_requeued)], [qw(inbox_forgotten inbox_forgotten_slot)],
  $node->{plain} ? [qw(relay_note relay_note_xid)] : ();
works('DROP INDEX');

delivered_ok(compare($node, $kafka, 't'), 'all events', waiting => 0, parked => 0);
$node->stop;
done_testing;

# Lets a command time out until it has left an invalid index.  The relay's transactions may stop it in an earlier phase.
sub leave_invalid
{
	my ($command, $hold, $condition) = @_;

	$holder->query("BEGIN; $hold\n");
	$dba->query(q{SET lock_timeout = '20ms'});
	wait_until("$command has left an invalid index", sub {
		my $answer = $dba->try($command);

		return ($answer->{sqlstate} eq '55P03' && $node->value("SELECT count(*) FROM pg_index WHERE NOT indisvalid AND $condition"), $answer);
	});
	$dba->query('RESET lock_timeout');
	$holder->query('COMMIT');
	return;
}

sub drop_leftovers
{
	$dba->query("DROP INDEX $_") foreach split /\n/, $node->value(<<'END');
SELECT indexrelid::regclass FROM pg_index JOIN pg_class AS c ON c.oid = indexrelid WHERE NOT indisvalid AND relnamespace = 'idem'::regnamespace
END
	return;
}

sub gives
{
	my ($sql, $wanted, $name) = @_;
	my $result = $node->try($sql);

	return is($result->{sqlstate} || $result->{output}, $wanted, $name) || diag $result->{error};
}

sub works
{
	my ($when) = @_;
	my $key = 'key-' . ++$round;

	gives(<<"END", "STARTED\nREPLAY\n0", "$when: records");
SELECT outcome, attempt FROM idem_try_insert('p', '$key', sha256('')) \\gset
SELECT :'outcome';
SELECT FROM idem_complete('p', '$key', :attempt, 200, '');
SELECT outcome FROM idem_try_insert('p', '$key', sha256(''));
SELECT count(*) FROM idem.unresolved
END
	gives("SELECT inbox_apply('c', '$key'); SELECT inbox_apply('c', '$key')", "t\nf", "$when: the inbox");
	gives(<<"END", "1\n$round", "$when: dead letters");
SELECT FROM inbox_fail('c', 't', 0, $round, 'error', 'bad-$key', max_attempts => 1);
SELECT FROM inbox_requeue('c');
SELECT count(*) FROM inbox_take('c');
SELECT count(*) FROM idem.dead_letter
END

	$node->value('SELECT idem_pause()');
	$node->emit('t', key => 'k', payload => $round, once_key => $key) foreach 1 .. 2;
	gives(<<'END', "1\n1\nparked", "$when: the views count what waits and what is parked");
SELECT waiting FROM idem.relay_status;
SELECT value FROM idem.metrics WHERE name = 'idem_outbox_parked_rows';
SELECT topic FROM idem.stopped_topics
END
	gives('SELECT FROM idem_resume()', '', "$when: idem_resume") or die 'the relay stays paused';
	$node->wait_published;

	$node->value("INSERT INTO idem.outbox (topic, slot, published_at) VALUES ('old', $old_slot, now() - interval '5 days')");
	wait_until("$when: the sweep empties an expired partition",
		sub { $node->value('CALL idem_sweep()'); return !$node->value("SELECT count(*) FROM $old_leaf") });
	$node->while_relay_held(sub { gives('SET ROLE idem_owner;' . $node->plain_sql, '', "$when: the plain file") }) if $node->{plain};
	return;
}
