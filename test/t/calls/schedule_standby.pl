# A repeated idem_schedule or idem_unschedule writes nothing, and still returns only when the standby has what it reports.
# Otherwise a failover could lose a call that was acknowledged, or bring a cancelled one back.
#
# forms: extension plain

use strict;
use warnings FATAL => 'all';

use Test::More;

use Idem::Cluster;
use Idem::Wait;

# With "local", a commit is visible at once, as after a cancelled wait.
my $primary = Idem::Cluster->start_new('primary', preload => 0, conf => <<'END');
fsync = off
wal_level = replica
max_wal_senders = 4
wal_keep_size = 64MB
synchronous_commit = local
synchronous_standby_names = '*'
END
my $schedule = q{SELECT count(*) FROM idem_schedule('p', 'new', 'sms')};
my $unschedule = q{SELECT idem_unschedule('p', 'old', 'sms')};

$primary->value(q{CREATE ROLE app; SELECT idem.grant_rights('application', 'app'); SELECT idem_schedule('p', 'old', 'sms')});
$primary->backup('b');
my $standby = Idem::Cluster->new('standby');
$standby->init_from_backup($primary, 'b', has_streaming => 1);
is($primary->value("$schedule; $unschedule"), "1\ncancelled", 'the standby lacks a schedule and a cancellation');

my @repeats = map { start_waiting($_) } $schedule, $unschedule;
$standby->start;
is(join(' ', map { $_->answer->{output} } @repeats), '0 absent', 'their repeats return when it is back');
$primary->stop('immediate');
$standby->promote;
is($standby->value('SELECT idempotency_key FROM idem.idempotency'), 'new', 'and it has both after a failover');
$standby->stop;
done_testing;

sub start_waiting
{
	my ($sql) = @_;
	my $session = $primary->session;

	$session->query('SET ROLE app; SET synchronous_commit = on');
	$session->send($sql);
	my $seen = wait_until("\"$sql\" waits or ends", sub {
		return $primary->value(qq{SELECT CASE WHEN wait_event = 'SyncRep' THEN 'waits' WHEN state = 'idle' AND query ~ 'schedule' THEN 'ends' END
			FROM pg_stat_activity WHERE pid = ${\ $session->pid}});
	});
	is($seen, 'waits', "$sql waits for the standby");
	return $session;
}
