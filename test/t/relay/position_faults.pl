# What could make a stored position wrong, or useless: a switchover and back, a sequence that is set back, pg_resetwal, and
# an event that is stuck.  position has the usual cases.
#
# needs: kafka
# forms: extension plain

use strict;
use warnings FATAL => 'all';

use PostgreSQL::Test::Utils;
use Test::More;

use Idem::Cluster;
use Idem::Events;
use Idem::Kafka;
use Idem::Release qw(install_release set_version_sql);
use Idem::Wait;

my $LOWEST = '-9223372036854775808';

my $kafka = Idem::Kafka->new;
$kafka->create_topic('t', 1);
my $node = Idem::Cluster->start_new('main', kafka => $kafka, conf => <<'END');
fsync = off
wal_level = logical
max_wal_senders = 4
wal_keep_size = 256MB
END
$node->set('idem.test_points' => 'relay-look=wait, relay-read=wait');

if ($node->{plain})
{
	lower_epoch();
	notes_of_a_subscriber();
}
else
{
	switchover_and_back();
	update_lowers_position();
	sequence_set_back();
}
stuck_event();
$node->stop;
done_testing;

# ---- steps ----

sub wait_true
{
	my ($sql, $server) = @_;

	return wait_until($sql, sub { return ($server // $node)->value($sql) eq 't' });
}

sub emit_many { my ($events) = @_; return $node->value("SELECT count(outbox_emit('t', 'k', 'e', '1')) FROM generate_series(1, $events)") }

sub add_history
{
	my ($rows, $database) = @_;

	return $node->value("INSERT INTO idem.outbox (topic, payload, published_at) SELECT 't', '0', now() FROM generate_series(1, $rows)", $database);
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

# Lets the relay pass a point once, and returns the session that holds it the next time.
sub let_pass
{
	my ($holder, $point) = @_;
	my $next = $node->session;

	$next->send("SELECT pg_advisory_lock(7357, hashtext('$point'))");
	$node->wait_blocked($next, 'the next holder is in line');
	$holder->quit;
	$next->answer;
	return $next;
}

sub stop_worker
{
	my ($server) = @_;

	$server->set('idem.databases' => '');
	return wait_true(q{SELECT count(*) = 0 FROM pg_stat_activity WHERE backend_type = 'idem relay'}, $server);
}

# Stops the primary cleanly, promotes its standby, and starts the old primary as a standby of that.
sub switch_over
{
	my ($old, $new) = @_;

	$old->wait_for_catchup($new, 'replay', $old->lsn('flush'));
	$old->stop;
	$new->promote;
	$old->enable_streaming($new);
	$old->start;
	return;
}

# ---- cases ----

# A server that stops cleanly keeps the true value of a sequence, and its standby has one that is up to 32 higher.
sub switchover_and_back
{
	my $other = Idem::Cluster->new('other');

	$node->backup('b');
	$other->init_from_backup($node, 'b', has_streaming => 1);
	$other->start;
	$node->value(q{SELECT setval('idem.outbox_seq', 989)});
	emit_many(1);
	$node->wait_published;
	stop_worker($node);

	switch_over($node, $other);
	cmp_ok($other->value('SELECT last_value FROM idem.outbox_seq'), '>', 1000, "the promoted standby's sequence is ahead of the last event, 990");
	$other->wait_state('running');
	stop_worker($other);
	is($other->value('SELECT idem.stored_position()'), 990, 'its position is at that event');

	switch_over($other, $node);
	emit_many(40);
	is($node->value('SELECT min(seq) FROM idem.outbox WHERE published_at IS NULL'), 991, 'after the switch back, new events follow that one');
	$node->reset('idem.databases');
	wait_true('SELECT published_at IS NOT NULL FROM idem.outbox ORDER BY seq DESC LIMIT 1');
	delivered_ok(compare($node, $kafka, 't'), 'and each of them is published', rows => 41, published => 41);
	$other->stop;
	return;
}

# No relay runs in this database.
sub update_lowers_position
{
	foreach my $case ([ 5, 3, 3 ], [ 5, 37, 5 ], [ 0, 37, $LOWEST ])
	{
		my ($events, $stored, $expected) = @$case;

		$node->value('CREATE DATABASE earlier');
		install_release($node, '0.7.0', 'earlier');
		$node->value(set_version_sql('99.0.0'), 'earlier');    # or the library would refuse the rows
		add_history($events, 'earlier');
		$node->value("SELECT setval('idem.outbox_seq', 36), idem.store_position($stored)", 'earlier');
		$node->value(set_version_sql('0.7.0') . 'ALTER EXTENSION idem UPDATE', 'earlier');
		is($node->value('SELECT idem.stored_position()', 'earlier'), $expected, "with $events events, the update turns the position $stored into $expected");
		$node->leave('earlier');
		$node->value('DROP DATABASE earlier');
	}
	return;
}

sub sequence_set_back
{
	my $set_back = q{DELETE FROM idem.outbox; SELECT setval('idem.outbox_seq', 1)};
	my $advance = sub {
		add_history(3000);
		emit_many(1);
		wait_true('SELECT idem.stored_position() > 3000');
	};

	$advance->();
	$node->value($set_back);
	emit_many(5);
	ok(wait_true('SELECT last_value < 10 FROM idem.relay_position'), 'a running worker replaces a position that is above the sequence');

	$advance->();
	stop_worker($node);
	$node->value($set_back);
	$node->restart;
	my $holder = hold('relay-look');
	$node->reset('idem.databases');
	wait_held('relay-look');
	is($node->value('SELECT last_value FROM idem.relay_position'), $LOWEST, 'a new worker erases such a position before it reads anything');
	$holder->quit;
	return;
}

sub lower_epoch
{
	my $reset_epoch = sub {
		$node->stop_relay('postgres');
		$node->stop;
		system_or_bail('pg_resetwal', '--epoch', $_[0], $node->data_dir);
		$node->start;
	};

	$reset_epoch->(2);
	$node->start_relay('postgres');
	my $long = $node->session;
	$long->query(q{BEGIN; SELECT outbox_emit('t', 'late', 'e', '1')});
	$node->value(q{SELECT setval('idem.outbox_seq', 2500)});
	emit_many(1);
	wait_true('SELECT oldest > 2000 FROM idem.logged_position()');
	$node->stop_relay('postgres');
	$long->query('COMMIT');
	$long->quit;

	$reset_epoch->(1);
	$node->start_relay('postgres');
	emit_many(1);
	wait_true('SELECT published_at IS NOT NULL FROM idem.outbox ORDER BY seq DESC LIMIT 1');
	return delivered_ok(compare($node, $kafka, 't'), 'after pg_resetwal to a lower epoch, no event is stranded', rows => 3, published => 3, repeats => 1);
}

# The triggers leave a note for each event that arrives, and only a relay would read it.
sub notes_of_a_subscriber
{
	my $notes = q{SELECT count(*) FROM idem.relay_note WHERE xid > '0'};
	my $subscriber = Idem::Cluster->start_new('subscriber');

	$node->value('CREATE PUBLICATION events FOR TABLE idem.outbox');
	$subscriber->value("CREATE SUBSCRIPTION events CONNECTION '${\ $node->connstr} dbname=postgres' PUBLICATION events WITH (copy_data = false)");
	emit_many(6000);
	wait_true('SELECT count(published_at) = 6000 FROM idem.outbox', $subscriber);
	cmp_ok($subscriber->value($notes), '>=', 6000, 'a subscriber collects a note for each event');
	$subscriber->value('CALL idem_sweep()');
	is($subscriber->value($notes), 0, 'and its sweep deletes them');
	$subscriber->value('DROP SUBSCRIPTION events');
	$subscriber->stop;

	$node->stop_relay('postgres');
	$node->value('SELECT idem_resend(event_id) FROM idem.outbox WHERE seq = 1');
	$node->value('TRUNCATE idem.relay_report');
	$node->value('CALL idem_sweep()');
	is($node->value("$notes AND seq = 1"), 1, 'a note stays where a stored position relies on it');
	$node->start_relay('postgres');
	return $node->wait_published;
}

sub stuck_event
{
	$node->emit('misspelt', payload => '1');
	add_history(60_000);
	$node->stop_relay('postgres');
	stop_worker($node) unless $node->{plain};
	emit_many(1);
	$node->crash;
	$node->start;

	my $holder = hold('relay-read');
	my $offset = -s $node->logfile;
	$node->{plain} ? $node->start_relay('postgres') : $node->reset('idem.databases');
	wait_held('relay-read');
	until (slurp_file($node->logfile, $offset) =~ /scanning the outbox from a position that is far behind/)
	{
		$holder = let_pass($holder, 'relay-read');
		wait_held('relay-read');
	}
	like($node->relay_status->{hint}, qr/from a position that is far behind/, 'the log and the status say that a stuck event makes the start slow');
	$holder->quit;
	return ok(wait_true(q{SELECT hint !~ 'far behind' FROM idem.relay_status}), 'until the relay has caught up');
}
