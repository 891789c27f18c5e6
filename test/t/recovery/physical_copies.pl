# A base backup, a disk snapshot or a branch repeats no call of its original, and one that is known for sure publishes
# nothing either.  A crash, a long shutdown, a failover and pg_upgrade hold nothing back.
#
# needs: kafka
# forms: extension plain

use strict;
use warnings FATAL => 'all';

use List::Util qw(uniq);
use PostgreSQL::Test::Utils;
use Test::More;

use Idem::Clock;
use Idem::Cluster;
use Idem::Consumer;
use Idem::Mock;
use Idem::Wait;

my $MINUTES = 60;
my $HOURS = 3600;
my $ALL = 'event call consumer';
my $NO_CALL = 'event consumer';

my $clock = Idem::Clock->new;
my $kafka = Idem::Mock->new('t', 7);
my $images = PostgreSQL::Test::Utils::tempdir();
my $original = Idem::Cluster->start_new('original', conf => <<"END");
fsync = off
wal_level = replica
max_wal_senders = 4
archive_mode = on
archive_command = 'cp %p $images/%f'
END
my $is_plain = $original->{plain};
my $copies = 0;

take_images();
check_backups();
check_snapshots();
check_snapshot_without_call();
check_originals();
check_idle_workers() if $is_plain;
check_failovers();
check_upgrade();
check_branches() if $is_plain;
is_deeply([ uniq map { $_->{partition} } read_topic($kafka, 't') ], [0],
	'after each of these starts, the key stays in the only partition that its topic once had');
done_testing;

# The original has no broker, so its event waits in each image.  A worker has looked, as it does all the time.
sub take_images
{
	$original->value(<<~'SQL');
		CREATE ROLE shop; SELECT idem.grant_rights(kind, 'shop') FROM unnest('{application,consumer}'::text[]) AS kind;
		CREATE ROLE dana; SELECT idem.grant_rights('operator', 'dana');
		INSERT INTO idem.topic_partitions VALUES ('t', 1, 1);
		SELECT idem_copy_reason(), outbox_emit('t', 'k', 'e', '{}')
		SQL
	wait_until('the launcher has left a sign of life', sub { return -s $original->data_dir . '/idem_alive' })
	  unless $is_plain;
	crash_image($original, 'snapshot_without_call');
	$original->start;
	$original->value(q{SELECT idem_copy_reason() FROM idem_schedule('p', 'refund-7', 'pay')});
	system_or_bail('pg_basebackup', '-d', $original->connstr, '-D', "$images/backup", '-c', 'fast', '-N');
	crash_image($original, 'snapshot');
	$original->start;
	$original->value('SELECT idem_copy_reason()');
	$original->stop;
	system_or_bail('cp', '-a', $original->data_dir, "$images/stopped");
	return;
}

sub crash_image
{
	my ($node, $name) = @_;

	$node->stop('immediate');
	system_or_bail('cp', '-a', $node->data_dir, "$images/$name");
	return;
}

# A server with the files of an image, in another folder and on another port.  It is not started.
sub from_image
{
	my ($image, $conf) = @_;
	my $node = Idem::Cluster->new('copy' . ++$copies);

	$node->{plain} = $is_plain;
	system_or_bail('cp', '-a', "$images/$image", $node->data_dir);
	$node->append_conf('postgresql.conf', 'port = ' . $node->port . "\narchive_mode = off\n" . ($conf // ''));
	return $node;
}

sub started
{
	my ($image, $seconds_later, $conf) = @_;
	my $node = from_image($image, $conf);

	$clock->start($node, $seconds_later);
	return $node;
}

sub wait_primary
{
	my ($node) = @_;

	return wait_until('the recovery has ended', sub { return $node->value('SELECT pg_is_in_recovery()') eq 'f' });
}

# 'call' if a worker that does not ask idem_copy_reason gets the call, and '' if the claim refuses.
sub offers_call
{
	my ($node) = @_;
	my $claim = $node->try(q{SET ROLE shop; BEGIN; SELECT 'call' FROM idem_claim_stale('pay') WHERE run; ROLLBACK});

	return $claim->{sqlstate} eq '55000' ? '' : $claim->{output} . $claim->{error};
}

# What goes on in a server that gets a relay: any of event, call and consumer.
sub goes_on
{
	my ($node) = @_;
	my $read_before = () = read_topic($kafka, 't');

	wait_primary($node);
	my $call = offers_call($node);
	my $consumer = $node->value(q{SET ROLE shop; SELECT 'consumer' WHERE inbox_copy_reason() IS NULL});

	$node->{kafka} = $kafka;
	$is_plain ? $node->start_relay('postgres') : $node->set('idem.kafka_brokers' => $kafka->brokers);
	wait_until('the relay has published or paused', sub {
		return $node->value('TABLE idem.paused') || $node->value('SELECT published_at FROM idem.outbox');
	});
	$node->stop_relay('postgres');
	my $event = (() = read_topic($kafka, 't')) > $read_before ? 'event' : '';

	return join ' ', grep { $_ ne '' } $event, $call, $consumer;
}

sub is_going_on
{
	my ($node, $expected, $name) = @_;

	is(goes_on($node), $expected, $name);
	$node->stop;
	return;
}

sub resume
{
	my ($node) = @_;

	$node->value('SET ROLE dana; SELECT idem_resume()');
	return;
}

sub check_backups
{
	my $node = started('backup', $is_plain ? 3 * $HOURS : 0);

	is(goes_on($node), $is_plain ? $NO_CALL : '', 'a base backup is held back');
	resume($node);
	is(offers_call($node), 'call', 'until it is resumed');
	$node->stop;
	system_or_bail('cp', '-a', $node->data_dir, "$images/resumed");
	$clock->start($node);
	is(offers_call($node), 'call', 'and not again after a restart');
	$node->stop;

	$node = from_image('backup', "restore_command = 'cp $images/%f %p'\n");
	$node->set_recovery_mode;
	$clock->start($node, $is_plain ? 3 * $HOURS : 0);
	wait_primary($node);
	$node->stop;
	$clock->start($node);
	is_going_on($node, $is_plain ? $NO_CALL : '', 'so is a recovery without a target, also after a restart');
	return;
}

sub check_snapshots
{
	my $node = started('snapshot', 3 * $HOURS);

	my $health = $node->try('SET ROLE dana; SELECT idem_health()');
	is($health->{sqlstate}, 'ID007', 'in a snapshot that starts hours later, idem_health fails before any relay');
	my ($remedy) = $health->{error} =~ /HINT:  If this is the original.* run (SELECT [^.]+)\./ or die $health->{error};
	is(goes_on($node), $NO_CALL, 'it holds back only its calls');
	is($node->value('SET ROLE shop; SELECT idem_copy_reason()'), 'snapshot or long outage', 'workers are told to wait');

	$node->stop;
	$clock->start($node);
	$node->value(q{SELECT idem_cancel('p', 'refund-7', 'test') FROM idem_schedule('p', 'refund-8', 'pay')});
	is(offers_call($node), '', 'neither a restart nor the end of that call changes the decision');
	$node->value('BEGIN; SELECT idem_resume(); SELECT idem_copy_reason(); ROLLBACK');
	is(offers_call($node), '', 'nor does a resume that is rolled back');
	$node->value("SET ROLE dana; $remedy");
	is(offers_call($node), 'call', "the hint's statement releases the calls");
	is($node->try('SET ROLE dana; SELECT idem_health()')->{error}, '', 'and idem_health passes');
	$node->stop;
	return;
}

sub check_snapshot_without_call
{
	my $node = started('snapshot_without_call', 3 * $HOURS);

	$node->value(q{SELECT FROM idem_schedule('p', 'refund-8', 'pay')});
	is(goes_on($node), $ALL, 'a long outage without an open call holds nothing back');
	$node->value(q{UPDATE idem.idempotency SET created_at = created_at - interval '1 day'});
	is(offers_call($node), 'call', 'not even an old call that is opened again later');
	$node->stop;
	return;
}

sub check_originals
{
	is_going_on(started('snapshot', 10 * $MINUTES), $ALL, 'a server that is back soon after a crash goes on');
	is_going_on(started('stopped', 3 * $HOURS), $ALL, 'so does one that was shut down for hours, and moved');

	# The sign of life follows the clock.  The relay of the plain SQL install leaves it without any worker.
	my $node = started('stopped', 0);
	$clock->set_ahead(3 * $HOURS);
	$node->{kafka} = $kafka;
	$is_plain ? $node->start_relay('postgres') : $node->reload;
	wait_until('there is a new sign of life', sub {
		my $seen = $is_plain
		  ? $node->value('SELECT last_value FROM idem.relay_seen')
		  : slurp_file($node->data_dir . '/idem_alive');
		return $seen > time + 2 * $HOURS;
	});
	$node->stop_relay('postgres');
	# The relay does not wait for the disk, so this commit flushes its sign.
	$node->value('CREATE TABLE flushed ()');
	$node->stop('immediate');
	$clock->start($node, 3 * $HOURS + 10 * $MINUTES);
	is(offers_call($node), 'call', 'and one that crashes after hours of work');
	$node->stop;
	return;
}

# Without a relay, only the workers show that the plain SQL install is alive.
sub check_idle_workers
{
	foreach my $poll (q{idem_claim_stale('other')}, q{idem_claim_due('other', NULL)})
	{
		my $node = started('stopped', 3 * $HOURS);

		# The last commit flushes what the poll has written.
		$node->value($_) foreach "SET ROLE shop; SELECT FROM $poll", 'CREATE TABLE flushed ()';
		$node->stop('immediate');
		$clock->start($node, 3 * $HOURS + $MINUTES);
		is(offers_call($node), 'call', "a short crash holds nothing back if $poll has just found no call");
		$node->stop;
	}
	return;
}

sub promoted
{
	my ($image, $started_after, $promoted_after) = @_;
	my $node = from_image($image);

	# A standby need not have the files in which its primary has noted its starts.
	unlink $node->data_dir . '/idem_restore';
	$node->set_standby_mode;
	$clock->start($node, $started_after);
	$clock->set_ahead($promoted_after);
	$node->promote;
	return $node;
}

sub check_failovers
{
	my $node = promoted('backup', $MINUTES, 3 * $HOURS);

	is(goes_on($node), $ALL, 'a standby goes on after its promotion, however late that comes');
	$node->stop;
	$clock->start($node);
	is(offers_call($node), 'call', 'also after a restart');
	$node->stop;

	$node = promoted('resumed', 3 * $HOURS, 3 * $HOURS);
	is(offers_call($node), 'call', 'and so does the standby of a backup that was resumed');
	$node->stop;
	is_going_on(promoted('stopped', 3 * $HOURS, 3 * $HOURS), $is_plain ? $NO_CALL : $ALL,
		'a server that begins as a standby after hours of shutdown publishes, as under Patroni');
	return;
}

sub check_upgrade
{
	my $old = from_image('stopped');
	my $new = Idem::Cluster->start_new('upgraded', extension => 0, conf => "fsync = off\n");
	my $folder = PostgreSQL::Test::Utils::tempdir();
	my $bin = $new->config_data('--bindir');

	$new->value('DROP ROLE IF EXISTS idem_owner');
	$new->stop;
	my @upgrade = ('pg_upgrade', '--no-sync', '-b', $bin, '-d', $old->data_dir, '-D', $new->data_dir,
		'-s', $new->host, '-p', $old->port, '-P', $new->port);
	system_or_bail('env', '--chdir', $folder, @upgrade);
	$new->start;
	is(goes_on($new), $ALL, 'pg_upgrade within one major version holds nothing back');

	# A restore into a server that happens to give the same OIDs writes the row anew, with the original's identifier.
	if ($is_plain)
	{
		$new->value(q{UPDATE idem.installation SET recovery = recovery::jsonb || '{"server": 1}'});
		is($new->value('SELECT idem_copy_reason()'), 'restored copy', 'but a dump with the same OIDs is a copy');
	}
	$new->stop;
	return;
}

# Neon names each branch in a setting, and begins with a recovery whenever it wakes up.
sub check_branches
{
	my $parent = started('stopped', 0, "neon.timeline_id = 'a1'\n");

	$parent->value(q{SELECT idem_copy_reason()});
	crash_image($parent, 'parent');
	is_going_on(started('parent', 3 * $HOURS), $ALL, 'a branch that wakes up after hours goes on');

	my $branch = started('parent', 0, "neon.timeline_id = 'b2'\n");
	is(goes_on($branch), '', 'a new branch is a copy at once');
	resume($branch);
	is_going_on($branch, $ALL, 'until it is resumed');
	return;
}
