# The reference lists the metrics of idem.metrics.  Troubleshooting's queries find overtaken events, and put the
# holder of each kind of old snapshot first.
#
# forms: extension

use strict;
use warnings FATAL => 'all';

use List::Util qw(uniq);
use PostgreSQL::Test::Utils;
use Test::More;

use Idem::Cluster;
use Idem::Readme;
use Idem::Wait;

my $node = Idem::Cluster->start_new('main', conf => <<'END');
fsync = off
autovacuum = off
wal_level = replica
max_wal_senders = 4
max_prepared_transactions = 1
wal_receiver_status_interval = 1s
hot_standby_feedback = on
END
my ($list) = slurp_file('docs/reference.md') =~ /^## Metrics\n(.*)/ms;
my %labels = $list =~ /^\| `(\w+)\{?([\w,]*)\}?` \|/mg;

# By the view's definition, since some metrics have rows only in an incident.
my @names = uniq $node->value(q{SELECT pg_get_viewdef('idem.metrics')}) =~ /'(idem_\w+)'::text/g;
is_deeply([ sort keys %labels ], [ sort @names ], 'the reference has each metric, and no other');

$node->value(<<'END');
SELECT inbox_fail('wallet', 't', 0, 0, 'bad', max_attempts => 1);
SELECT idem_schedule('p', 'k', 'sms');
SELECT idem_defer('p', 'k', attempt, 'refused', '0') FROM idem_claim_stale('sms')
END
foreach my $row (split /\n/, $node->value(<<'END'))
SELECT DISTINCT name, array_to_string(ARRAY(SELECT jsonb_object_keys(labels - 'database') ORDER BY 1), ','), kind
FROM idem.metrics
END
{
	my ($name) = split /\|/, $row;
	my $kind = $name =~ /_total$/ ? 'counter' : $name =~ /^idem_publish_seconds/ ? 'histogram' : 'gauge';

	is($row, "$name|$labels{$name}|$kind", "the labels and the kind of $name");
}

$node->value(<<'END');
INSERT INTO idem.outbox (topic, partition_key, published_at, kafka_partition, kafka_offset)
VALUES ('t', 'swapped', now(), 0, 4), ('t', 'swapped', now(), 0, 3),
	('t', 'in order', now(), 0, 1), ('t', 'in order', now(), 0, 2),
	('t', 'moved', now(), 0, 5), ('t', 'moved', now(), 1, 0)
END
is($node->value(blocks('Events are out of order', 'sql')),
	$node->value('SELECT event_id, topic, partition_key, published_at FROM idem.outbox WHERE kafka_offset = 4'),
	'only the overtaken event is listed');

my ($old_snapshots) = blocks('Find an old snapshot', 'sql');
my $REPORT = 'BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT 1';

# The name in the query's first row, after a transaction that makes each open snapshot older than the query's own.
sub oldest
{
	$node->value('SELECT pg_current_xact_id()');
	return $node->value("SET ROLE operator; $old_snapshots") =~ /\A.*\|(.*)\|[1-9]\d*$/m ? $1 : 'none';
}

sub oldest_is
{
	my ($name, $what) = @_;

	return ok(wait_until($what, sub { return oldest() eq $name }), $what);
}

# Runs the page's remedy that begins with these words, for a pid or a name.
sub remedy
{
	my ($start, $holder) = @_;
	my ($command) = slurp_file('docs/troubleshooting.md') =~ /`(\Q$start\E[( ]'?(?:4711|name).*?)`/;

	return $node->value($command =~ s/4711|name/$holder/r);
}

$node->value('CREATE ROLE operator');
my $report = $node->session;
$report->query('SET application_name = report');
$report->query($REPORT);
oldest_is('report', 'the query finds a report');
remedy('SELECT pg_terminate_backend', $report->query('SELECT pg_backend_pid()'));
oldest_is('none', 'until it is terminated');
$report->quit;

# Every snapshot that is taken while a writer is open has the writer's age.  There are more of them than the query
# lists, and the writer connects in their midst, so that it is at neither end of pg_stat_activity.
my @bystanders = map { $node->session } 1 .. 13;
my $writer = splice @bystanders, 6, 1;
$writer->query('SET application_name = writer; BEGIN; SELECT pg_current_xact_id()');
$_->query($REPORT) for @bystanders;
$bystanders[0]->query('SELECT pg_current_xact_id()');
oldest_is('writer', 'an idle transaction that has written comes before the sessions that share its age');
$writer->query(q{PREPARE TRANSACTION 'forgotten'});
oldest_is('prepared forgotten', 'also once it is prepared');
$_->quit for $writer, @bystanders;
remedy('ROLLBACK PREPARED', 'forgotten');
oldest_is('none', 'but nothing after its end');

$node->backup('copy');
my $standby = Idem::Cluster->new('standby');
$standby->init_from_backup($node, 'copy', has_streaming => 1);
$standby->start;
$report = $standby->session;
$report->query($REPORT);
oldest_is('standby', 'a standby with feedback');

$node->value(q{SELECT pg_create_physical_replication_slot('reports')});
$standby->append_conf('postgresql.conf', 'primary_slot_name = reports');
$standby->reload;
oldest_is('slot reports', 'one with a slot');
$report->quit;
$standby->stop;
oldest_is('slot reports', 'and the slot of a stopped standby');
wait_until('the slot is free', sub { return $node->value('SELECT active FROM pg_replication_slots') eq 'f' });
remedy('SELECT pg_drop_replication_slot', 'reports');
oldest_is('none', 'until it is dropped');

done_testing();
