# Python's consume with both Kafka clients on three brokers: records that Kafka has deleted, gaps that are no loss, a
# member that hangs, brokers that do, a copy of the database, and the status of a spare member or without a topic.
# The cases are in test/support/consumers/test_kafka.py.
#
# needs: kafka python
# forms: extension

use strict;
use warnings FATAL => 'all';

use PostgreSQL::Test::Utils;
use Test::More;

use Idem::Cluster;
use Idem::Kafka;
use Idem::Shop qw(library);

my $python = (library('python') // die 'no Python libraries') . '/bin/python';
my $kafka = Idem::Kafka->new(nodes => 3);
my $node = Idem::Cluster->start_new('main', preload => 0);

local @ENV{qw(BROKERS DATABASE PYTHONPATH)} = ($kafka->brokers, $node->connstr('postgres'), 'clients/python:test/conformance');
local $ENV{BROKER_PIDS} = join ' ', map { $kafka->pid($_) } 1 .. 3;
ok(run_log([ $python, qw(-m pytest -q --tb=short -p no:cacheprovider test/support/consumers/test_kafka.py) ]), 'all cases pass');
$node->stop;
done_testing();
