# A standby takes over: the relay starts there, and publishes what the old primary had not.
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

my $kafka = Idem::Kafka->new;
$kafka->create_topic('t', 3);
my $primary = Idem::Cluster->start_new('primary', kafka => $kafka, conf => "wal_level = replica\nmax_wal_senders = 4\n");
my $standby = Idem::Cluster->new('standby');
my $rows = 0;

sub emit
{
	my ($node) = @_;

	$node->value(q{SELECT count(outbox_emit('t', 'key-' || i % 20, 'e', to_jsonb(i))) FROM generate_series(1, 200) AS i});
	$rows += 200;
	return;
}

$primary->backup('b');
$standby->init_from_backup($primary, 'b', has_streaming => 1);
$standby->start;
if ($primary->{plain})
{
	# idem-relay is given both servers, and finds the one that takes writes.
	$primary->stop_relay('postgres');
	$primary->start_relay('postgres', '--dbname',
		$primary->connstr('postgres') . sprintf(" user='idem relay' host=%s,%s port=%d,%d", map({ $_->host } $primary, $standby), map { $_->port } $primary, $standby));
}
emit($primary);
$primary->wait_published;
$primary->wait_for_catchup($standby, 'replay', $primary->lsn('insert'));
is($standby->relay_status->{state}, 'standby', 'no relay runs on a standby');
is($standby->value('SELECT count(*) FROM idem.outbox WHERE published_at IS NOT NULL'), $rows, 'the marks are there');

# These events reach the standby, and not Kafka.
$kafka->freeze;
emit($primary);
$primary->wait_for_catchup($standby, 'replay', $primary->lsn('insert'));
$primary->crash;
$kafka->thaw;
$standby->promote;
emit($standby);
$standby->wait_published;
ok($standby->wait_state('running'), 'the relay runs where the standby was promoted');
delivered_ok(compare($standby, $kafka, 't'), 'events of both servers', rows => $rows, published => $rows, repeats => 200);

$standby->stop;
done_testing;
