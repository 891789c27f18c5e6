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

done_testing;
