# The alerts of examples/monitoring, evaluated by Prometheus.

use strict;
use warnings FATAL => 'all';

use PostgreSQL::Test::Utils;
use Test::More;

my $cases = 'test/data/alerts_test.yml';
my %tested = map { $_ => 1 } slurp_file($cases) =~ /alertname="(\w+)"/g;
my @alerts = slurp_file('examples/monitoring/alerts.yml') =~ /- alert: (\w+)/g;

is_deeply([ sort keys %tested ], [ sort @alerts ], 'each alert has a case');
command_ok([ qw(promtool test rules), $cases ], 'each alert fires, and ends');

my ($no_webhooks) = slurp_file('docs/monitoring.md') =~ /`(max_over_time\([^`]+)`/ or die;
my $folder = PostgreSQL::Test::Utils::tempdir();
append_to_file("$folder/alerts.yml",
	slurp_file('examples/monitoring/alerts.yml') =~ s/max_over_time\(idem_operation_\S+/$no_webhooks/r);
append_to_file("$folder/cases.yml",
	slurp_file($cases) =~ s{[./]+examples/monitoring/}{}gr =~ s/^ +- \{labels: '\{operation="webhook".*\n//mgr);
command_ok([ qw(promtool test rules), "$folder/cases.yml" ], "the guide's change leaves out only the webhooks");

done_testing;
