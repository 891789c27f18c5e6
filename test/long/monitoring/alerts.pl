# The alerts and the dashboard of examples/monitoring, evaluated by Prometheus.
#
# needs: promtool

use strict;
use warnings FATAL => 'all';

use JSON::PP qw(decode_json encode_json);
use PostgreSQL::Test::Utils;
use Test::More;

my $cases = 'test/support/data/alerts_test.yml';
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

my %panels = map { $_->{title} => $_->{targets} }
	grep { $_->{targets} } @{ decode_json(slurp_file('examples/monitoring/dashboard.json'))->{panels} };

# The queries of a panel as one quoted expression, with the variables filled in as Grafana would.
sub queries
{
	my ($title, $job) = @_;
	my $queries = join ' or ', map { "($_->{expr})" } @{ $panels{$title} };

	return encode_json($queries =~ s/\$job/$job eq 'all' ? '.*' : $job/ger =~ s/\$(?:database|group)/.*/gr);
}

append_to_file("$folder/panels.yml", "groups:\n- name: panels\n  rules:\n");
append_to_file("$folder/panels.yml", '  - {record: panel, expr: ' . queries($_, 'all') . "}\n") for sort keys %panels;
command_ok([ qw(promtool check rules --lint=none), "$folder/panels.yml" ], 'each query of the dashboard is valid');

append_to_file("$folder/dashboard.yml",
	slurp_file('test/support/data/dashboard_test.yml') =~ s/- expr: \K(.+), for (\w+)$/queries($1, $2)/gemr);
command_ok([ qw(promtool test rules), "$folder/dashboard.yml" ], 'the panels show outages and errors, for each job');

done_testing;
