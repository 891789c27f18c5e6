# consume with each Kafka client, and an annotated listener, when Kafka or the database has forgotten something, and
# when an operator has moved the group.  The cases are in test/support/consumers/test_positions.py.
# IDEM_CLIENTS names some clients.
#
# needs: kafka python typescript java_package
# forms: extension

use strict;
use warnings FATAL => 'all';

use PostgreSQL::Test::Utils;
use Test::More;

use Idem::Cluster;
use Idem::Kafka;
use Idem::Shop qw(library);

my $python = (library('python') // die 'no Python libraries') . '/bin/python';
my $jars = library('java') // die 'no Java libraries';
my $kafka = Idem::Kafka->new;
my $node = Idem::Cluster->start_new('main', preload => 0, conf => "listen_addresses = '127.0.0.1'\n");
$node->value('CREATE ROLE service LOGIN');

my $unused = qr{(?:/jooq|-data-|aspect|spring-web|hibernate|jakarta.persistence|spring-orm|-jpa)[^/]*$};
local $ENV{CLASSPATH} = join ':', $ENV{IDEM_JAVA_PACKAGE},
  grep { !/$unused/ } split /:/, slurp_file("$jars/class-path");
local @ENV{qw(BROKERS PGHOST PGPORT)} = ($kafka->brokers, '127.0.0.1', $node->port);
local $ENV{PYTHONPATH} = 'clients/python:test/conformance';
ok(run_log([ $python, qw(-m pytest -q --tb=short -p no:cacheprovider test/support/consumers/test_positions.py) ]),
	'all cases pass');
$node->stop;
done_testing();
