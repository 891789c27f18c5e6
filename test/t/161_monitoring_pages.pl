# The reference lists the metrics of idem.metrics, and troubleshooting's table leads where each alert's runbook does.
# Its query for old snapshots finds each kind.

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

# In a release's archive, the path follows the repository's address.
my %runbook = slurp_file('examples/monitoring/alerts.yml') =~ m{- alert: (\w+)\n.*?runbook_url: \S*docs/(\S+)}sg;
my %section;
foreach my $row (slurp_file('docs/troubleshooting.md') =~ /^\|.*\| (`Idem.*\)) \|$/mg)
{
	my ($link) = $row =~ /\]\((\S+)\)$/;

	$section{$_} = $link =~ s/^#/troubleshooting.md#/r foreach $row =~ /`(Idem\w+)`/g;
}
cmp_ok(scalar keys %runbook, '>', 20, 'the alerts are found');
is_deeply(\%section, \%runbook, 'each has the same runbook in the table');

my (undef, $old_snapshots) = blocks('A call is overdue', 'sql');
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

$node->value('CREATE ROLE operator');
my $report = $node->session;
$report->query('SET application_name = report');
$report->query($REPORT);
oldest_is('report', 'the query finds a report');
$report->query('COMMIT; BEGIN; SELECT pg_current_xact_id()');
like($node->value($old_snapshots), qr/\|report\|\d+$/m, 'and an idle transaction that has written');
$report->query(q{PREPARE TRANSACTION 'forgotten'});
like($node->value($old_snapshots), qr/\|prepared forgotten\|\d+$/m, 'also once it is prepared');
$report->query(q{COMMIT PREPARED 'forgotten'});
$report->quit;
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

done_testing();
