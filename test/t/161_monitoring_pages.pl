# The reference lists the metrics of idem.metrics, and troubleshooting's table leads where each alert's runbook does.

use strict;
use warnings FATAL => 'all';

use List::Util qw(uniq);
use PostgreSQL::Test::Utils;
use Test::More;

use Idem::Cluster;

my $node = Idem::Cluster->start_new('main', conf => "fsync = off\n");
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

done_testing();
