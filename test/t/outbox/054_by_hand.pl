# What a DBA does to the outbox, or writes into it with triggers, while the relay is at
# work: every event is published all the same, and a key is held no longer than its
# parked row is there.
#
# needs: kafka
# forms: extension
# release: plain

use strict;
use warnings FATAL => 'all';

use PostgreSQL::Test::Utils;
use Test::More;

use Idem::Cluster;
use Idem::Events;
use Idem::Kafka;
use Idem::Wait;

my $kafka = Idem::Kafka->new;
$kafka->create_topics([qw(t alerts kept large)], 1);
my $node = Idem::Cluster->start_new('main', kafka => $kafka);
my $worker = $node->wait_state('running')->{pid};
my $session = $node->session;

sub unpublished { return $node->value("SELECT count(*) FROM idem.outbox WHERE topic = '$_[0]' AND published_at IS NULL") }

sub wait_topic
{
	my ($topic, $name) = @_;

	wait_until($name, sub { my $left = unpublished($topic); return ($left eq '0', { %{ $node->relay_status }, left => $left }) });
	return;
}

# A leaf is written anew, its rows as if they were new, between the relay's snapshot and
# its look at it.
my $rewriter = $node->session;
$session->query(q{BEGIN; INSERT INTO idem.outbox (topic, payload) VALUES ('t', '"rewritten"')});
my $leaf = $session->query(q{SELECT tableoid::regclass FROM idem.outbox WHERE payload = '"rewritten"'});
$rewriter->query('BEGIN; SET LOCAL session_replication_role = replica');
$rewriter->send("ALTER TABLE $leaf SET UNLOGGED");
wait_until('ALTER TABLE waits for the event', sub { return $node->value(q{SELECT count(*) FROM pg_locks WHERE mode = 'AccessExclusiveLock' AND NOT granted}) });
$session->query('COMMIT');
is($rewriter->answer->{sqlstate}, '', 'the leaf is rewritten');
wait_until('the relay waits for the leaf', sub { return $session->query("SELECT count(*) FROM pg_locks WHERE pid = $worker AND NOT granted") });
$rewriter->query('COMMIT');
wait_topic('t', 'the event of a leaf that was rewritten is published');
$node->alter("ALTER TABLE $leaf SET LOGGED");

# A trigger writes events in transactions of the relay's.
$node->alter(q{
	CREATE FUNCTION follow() RETURNS trigger LANGUAGE plpgsql SECURITY DEFINER AS $$
	BEGIN
		INSERT INTO idem.outbox (topic, payload) VALUES ('alerts', to_jsonb(NEW.seq));
		RETURN NEW;
	END $$;
	CREATE TRIGGER follow AFTER UPDATE ON idem.outbox FOR EACH ROW WHEN (NEW.topic = 't' AND NEW.published_at IS NOT NULL) EXECUTE FUNCTION follow()});
foreach my $n (1 .. 3)
{
	$node->emit('t', payload => $n);
	wait_until("event $n is published, and the one that a trigger wrote then", sub { my $seen = $session->query(q{SELECT count(published_at) FROM idem.outbox WHERE topic = 'alerts'}); return ($seen == $n, $seen) });
}
$node->drop_trigger('follow');

# Parked rows that are done with in ways of which the relay isn't told: the next events,
# a while later, let their keys go.
$node->set('idem.test_look_again' => '2s') unless $node->{plain};
my $slot = $session->query('SELECT (idem.outbox_slot() + 32) % 64');
my %done_with = (
	'published by hand' => q{UPDATE idem.outbox SET parked_at = NULL, published_at = now() WHERE partition_key = 'published by hand' AND parked_at IS NOT NULL},
	'given another key' => q{UPDATE idem.outbox SET parked_at = NULL, attempts = 0, partition_key = 'right' WHERE partition_key = 'given another key' AND parked_at IS NOT NULL},
	'truncated with its leaf' => sprintf 'TRUNCATE idem.outbox_%02d', $slot);
foreach my $key (sort keys %done_with)
{
	my $in = $key =~ /leaf/ ? $slot : 'idem.outbox_slot()';

	$session->query("INSERT INTO idem.outbox (topic, partition_key, payload, slot, attempts, parked_at) VALUES ('t', '$key', '1', $in, 5, now())");
	$node->emit('t', key => $key, payload => '2');
}
$node->emit('alerts', payload => '1');
wait_topic('alerts', 'others go on');
is(unpublished('t'), 6, 'parked rows hold their keys');

# While it looks at parked rows now and then, a lock on their leaf holds up nobody.
my $locker = $node->session;
my $before = $node->value_at_rest('SELECT published FROM idem.relay_status');
my $events = 0;
$locker->query(sprintf 'BEGIN; LOCK TABLE idem.outbox_%02d', $slot);
my $until = time + 6;
while ($events < 7 || time < $until)
{
	$node->emit('alerts', payload => '1');
	$events++;
	wait_until('events go on beside a leaf that is locked', sub { my $seen = $node->relay_status; return ($seen->{published} == $before + $events, $seen) });
}
pass('events go on beside a leaf that is locked');
$locker->query('COMMIT');
$locker->quit;
$session->query($done_with{$_}) foreach sort keys %done_with;
wait_until('the keys go on', sub { $node->emit('alerts', payload => '1'); my $left = $node->value(q{SELECT string_agg(partition_key, ', ') FROM idem.outbox WHERE topic = 't' AND published_at IS NULL}); return ($left eq '', $left) });

# An event of which nobody tells: the CHECK that does is gone for a while.
$session->query(q{INSERT INTO idem.outbox (topic, payload, attempts, parked_at) VALUES ('large', '1', 5, now())});
my $check = $session->query(q{SELECT pg_get_constraintdef(oid) FROM pg_constraint WHERE conname = 'outbox_valid' AND conrelid = 'idem.outbox'::regclass});
$node->alter(q{ALTER TABLE idem.outbox DROP CONSTRAINT outbox_valid});
$session->query(q{INSERT INTO idem.outbox (topic, payload) VALUES ('t', '"not told"')});
wait_until('it is found with another commit',
	sub { $session->query(q{BEGIN; DELETE FROM idem.outbox WHERE parked_at IS NOT NULL; COMMIT; INSERT INTO idem.outbox (topic, payload, attempts, parked_at) VALUES ('large', '1', 5, now())}); return unpublished('t') == 0 });
$node->alter("DELETE FROM idem.outbox WHERE parked_at IS NOT NULL; ALTER TABLE idem.outbox ADD CONSTRAINT outbox_valid $check");

# A trigger that keeps rows as they are: what Kafka has is not sent again, and the view
# says why it is not marked.
$node->alter(q{
	CREATE FUNCTION keep() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN RETURN NULL; END $$;
	CREATE TRIGGER keep BEFORE UPDATE ON idem.outbox FOR EACH ROW WHEN (OLD.topic = 'kept') EXECUTE FUNCTION keep()});
$node->emit('kept', key => "key-$_", payload => '1') foreach 1 .. 20;
wait_until('the view says that they can not be marked', sub { my $seen = $node->relay_status; return (scalar($seen->{last_error} =~ /could not mark/), $seen) });
$node->emit('alerts', payload => '1');
wait_topic('alerts', 'events that can be marked are');
is(unpublished('kept'), 20, 'the others are not');
$node->drop_trigger('keep');
wait_topic('kept', 'events are marked once the trigger is gone');
delivered_ok(compare($node, $kafka, 'kept'), 'events that a trigger kept', published => 20, repeats => 0);
is($node->relay_status->{pid}, $worker, 'one worker did it all');

# Settings of the database that are meant for its users.
$node->value(q{CREATE ROLE clerk; ALTER DATABASE postgres SET role = clerk; ALTER DATABASE postgres SET exit_on_error = on});
$session->query("SELECT pg_terminate_backend($worker)");
wait_until('another worker is there',
	sub { return $node->value("SELECT pid FROM pg_stat_activity WHERE 'idem relay' IN (backend_type, application_name) AND pid <> $worker AND state = 'idle'", 'template1') });
$node->value('ALTER DATABASE postgres RESET ALL', 'template1');
$node->emit('t', payload => '1');
wait_topic('t', 'settings of the database do not matter to the relay');

# An error of the disk is not the fault of the event that it hits.
$node->{plain} ? $node->stop_relay('postgres') : $node->set('idem.kafka_brokers' => '');
$node->wait_state($node->{plain} ? 'not running' : 'no brokers');
$session->query(q{INSERT INTO idem.outbox (topic, partition_key, payload) SELECT 'large', 'k', to_jsonb(string_agg(md5(i::text), '')) FROM generate_series(1, 1000) AS i});
my $file = $node->data_dir . '/' . $session->query(q{SELECT pg_relation_filepath(reltoastrelid) FROM pg_class
	WHERE oid = (SELECT tableoid FROM idem.outbox WHERE topic = 'large')});
$session->quit;
$rewriter->quit;
$node->restart;
rename $file, "$file.away" or die "could not rename $file: $!";
$node->{plain} ? $node->start_relay('postgres') : $node->set('idem.kafka_brokers' => $kafka->brokers);
wait_until('the view says so', sub { my $seen = $node->relay_status; return (scalar($seen->{last_error} =~ /could not open file/), $seen) });
$node->emit('alerts', payload => '1');
wait_topic('alerts', 'a file that is away: other topics go on');
is($node->value(q{SELECT count(*) FROM idem.outbox WHERE topic = 'large' AND (attempts > 0 OR parked_at IS NOT NULL)}), 0, 'a file that is away: no attempt is used, nothing is parked');
rename "$file.away", $file or die "could not rename $file.away: $!";
wait_topic('large', 'a file that is back: the event is published');

$node->stop;
done_testing;
