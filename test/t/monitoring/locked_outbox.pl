# While a part of the outbox is locked, the lag is unknown.  That is healthy only if the relay is seen to publish, or
# the lock is young.  A relay that waits for the lock says so.
#
# needs: kafka
# forms: extension
# release: plain

use strict;
use warnings FATAL => 'all';

use PostgreSQL::Test::Utils;
use Test::More;

use Idem::Cluster;
use Idem::Consumer;
use Idem::Kafka;
use Idem::Readme;
use Idem::Wait;

my $kafka = Idem::Kafka->new;
$kafka->create_topic('t', 1);
my $node = Idem::Cluster->start_new('main', kafka => $kafka, conf => "fsync = off\nwal_level = replica\nmax_wal_senders = 4\n");
$node->value(q{CREATE ROLE watcher IN ROLE pg_monitor; CREATE ROLE clerk; SELECT idem.grant_rights('operator', 'clerk')});
my ($today, $old) = map { $node->value("SELECT 'idem.outbox_' || lpad(((idem.outbox_slot() + $_) % 64)::text, 2, '0')") } 0, 32;
my ($checklist) = blocks('What to alert on', 'sql');
my $locker = $node->session;
my $unknown = qr/ID007: it is not known whether events wait.*pg_locks/s;
my $emitted = 0;

sub emit { return $node->emit('t', key => 'k', payload => ++$emitted) }
sub health { return $node->try("SET ROLE @{[ $_[1] // 'watcher' ]}; SELECT idem_health('$_[0]')")->{error} }
sub lag { return $node->value('SET ROLE watcher; SELECT waiting FROM idem.relay_status') }

sub waits_for_lock
{
	my ($when) = @_;
	my $status = wait_until("$when: the relay says that it waits for a lock", sub {
		my $seen = $node->relay_status;
		return ($seen->{hint} =~ /waits for a lock/ && $seen, $seen);
	});

	return like("@$status{qw(state last_error)}", qr/^(?:starting|retrying) .*lock/, "$when: with its state and the error");
}

sub recovers
{
	my ($when) = @_;

	$locker->query('ROLLBACK');
	$node->wait_published;
	is($node->wait_state('running')->{hint}, '', "$when: the hint is gone");
	is(health('0') . $node->value($checklist), '', "$when: and all is healthy");
	return;
}

emit();
$node->wait_published;
$node->wait_state('running');

# ---- an old, empty partition ----

$locker->query("BEGIN; LOCK TABLE $old");
is(health('0'), '', 'an idle relay that runs is healthy');
$node->value(q{INSERT INTO idem.topic_partitions VALUES ('grown', 1, 2)});
is(health('0'), '', 'also with a hint that partitions are unused');
$node->value(q{DELETE FROM idem.topic_partitions WHERE topic = 'grown'});

$kafka->freeze;
emit();
is(lag(), '', 'with an event that waits, the lag is unknown');
is(health('1 h', 'clerk'), '', 'a relay that has published within max_age is healthy');
$node->wait_state('waiting for broker');
like(health('0'), $unknown, 'one that has not is not');
is($node->value("SET ROLE watcher; $checklist"), 'idem_outbox_oldest_seconds||', "the checklist's query finds that too");
$kafka->thaw;
recovers('Kafka is back');

# ---- a relay that starts under the lock, or none at all ----

$locker->query("BEGIN; LOCK TABLE $old");
if ($node->{plain})
{
	$node->stop_relay('postgres');
	emit();
	like(health('1 h'), $unknown, 'without a relay, it fails at once');
	$node->launch_relay('postgres');
}
else
{
	my $worker = $node->relay_status->{pid};

	$node->value("SELECT pg_terminate_backend($worker)");
	$node->wait_new_worker($worker);
	emit();
}
waits_for_lock('a new relay');
like(health('1 ms'), $unknown, 'a new relay that publishes nothing is not healthy');
is(health('1 h'), '', 'until max_age has passed, it may be');
recovers('a new relay');

# ---- a relay that runs, and holds an event back ----

$node->value(q{SELECT idem_pause(topic => 't')});
emit();
$locker->query("BEGIN; LOCK TABLE $old");
like(health('1 ms'), $unknown, 'a paused topic is no healthier under a lock');
$locker->query('ROLLBACK');
$node->value(q{SELECT idem_resume(topic => 't')});
$node->wait_published;
$node->wait_state('running');

# ---- today's partition ----

$kafka->freeze;
emit();
wait_until('the event is in flight', sub { return $node->relay_status->{in_flight} });
$locker->query("BEGIN; LOCK TABLE $today");
$kafka->thaw;
waits_for_lock("today's partition");
like($node->value('SET ROLE watcher;' . (blocks('When the lag is unknown', 'sql'))[0]), qr/^${\ $locker->pid}\|.*\|$today$/, "the manual's query finds the lock");
like(health('1 ms'), $unknown, "today's partition: a lock that has lasted for longer than max_age fails");
recovers("today's partition");

# ---- DDL locks the parent before its partitions, and so does the relay ----

$locker->query(q{SELECT pg_advisory_lock(7357, hashtext('relay-before-mark'))});
$node->set('idem.test_points' => 'relay-before-mark=wait');
emit();
wait_until('the mark is due', sub { return $node->value(q{SELECT count(*) FROM pg_locks WHERE classid = 7357 AND NOT granted}) });
$node->reset('idem.test_points');

# After a change of the partition, an UPDATE of it reads the parent's definition again.
$node->value("ALTER TABLE $today RESET (autovacuum_enabled)");
$locker->query('BEGIN; LOCK TABLE ONLY idem.outbox; SELECT pg_advisory_unlock_all()');
my $held = wait_until('the relay waits for the parent', sub {
	return $node->value(qq{SELECT bool_or(relation = '$today'::regclass) FROM pg_locks GROUP BY pid
		HAVING bool_or(relation = 'idem.outbox'::regclass AND NOT granted)});
});
is($held, 'f', 'a mark holds no partition while it waits for the parent, which would be a deadlock');
recovers('DDL');

# ---- a short lock in a quiet database ----

wait_until('nothing was published for a while', sub {
	return $node->value(q{SELECT last_published_at < now() - interval '5 s' FROM idem.relay_status}) eq 't';
});
$locker->query("BEGIN; REINDEX TABLE $today");
waits_for_lock('REINDEX') if $node->{plain};    # it polls that partition

# This max_age is longer than the lock has lasted, and shorter than the quiet.
my $between = q{SELECT idem_health(clock_timestamp() - last_published_at - interval '1 ms') FROM idem.relay_status};
is($node->try("SET ROLE watcher; $between")->{error}, '', 'a young lock is no fault');
like($node->try("SET ROLE clerk; $between")->{error}, $unknown, "unless the caller can't see its age") if $node->{plain};
recovers('REINDEX');

# ---- a standby never knows ----

$node->value(q{SELECT idem_pause(reason => 'so that the state is not "standby"')});
$node->backup('b');
my $standby = Idem::Cluster->new('standby');
$standby->init_from_backup($node, 'b', has_streaming => 1);
$standby->start;
my ($exported) = slurp_file('examples/monitoring/postgres_exporter.yaml') =~ /^idem_relay:\n  query: \|\n((?:    .*\n)+)/m;
is($standby->value("SELECT waiting, idem_health('0') FROM idem.relay_status; $checklist"), '|', 'a standby is healthy');
is($standby->value($exported), 'postgres|standby|1', 'and the alerts can tell that it is one');
$standby->stop;

is(join(' ', map { $_->{value} } read_topic($kafka, 't')), join(' ', 1 .. $emitted), 'each event has arrived once');
$node->stop;
done_testing;
