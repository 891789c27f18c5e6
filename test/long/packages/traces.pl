# In each package, with the real SDK of OpenTelemetry, a trace goes through the outbox and Kafka to the effect, also after a
# requeue.  The TypeScript program loads IDEM_NODE_PACKAGE.
#
# needs: kafka python typescript java_package
# forms: extension:long

use strict;
use warnings FATAL => 'all';

use IPC::Run ();
use PostgreSQL::Test::Utils;
use Test::More;

use Idem::Cluster;
use Idem::Kafka;
use Idem::Shop qw(library);
use Idem::Wait;

my $GIVEN = '5c1e7a90d3b24f68a1c07e92b45d8f36-7d2a91c4e0b6583f';
my $kafka = Idem::Kafka->new;
my $node = Idem::Cluster->start_new('main', kafka => $kafka, conf => "listen_addresses = '127.0.0.1'\n");
$node->value(q{CREATE ROLE service LOGIN; SELECT idem.grant_rights('application', 'service'), idem.grant_rights('consumer', 'service');
	CREATE TABLE seen (event_type text, trace text, parent text); GRANT INSERT ON seen TO service});

my $jars = slurp_file((library('java') // die 'no Java libraries') . '/class-path');
my $class_path = join ':', $ENV{IDEM_JAVA_PACKAGE},
  grep { !m{(?:/jooq|-data-|aspect|hibernate|jakarta.persistence|spring-orm|-jpa)[^/]*$} } split /:/, $jars;

my %programs = (
	python => [ (library('python') // die 'no Python libraries') . '/bin/python', 'test/support/consumers/traced.py' ],
	typescript => [qw(node test/support/consumers/traced.cjs)],
	map { $_ => [ qw(java -XX:TieredStopAtLevel=1 -XX:+UseSerialGC -cp), $class_path, 'idem.Traced' ] } qw(java java-own));

foreach my $name (sort keys %programs)
{
	$kafka->create_topic($name);
	$node->value(q{TRUNCATE seen, idem.outbox_once; ALTER TABLE seen ADD CONSTRAINT broken CHECK (event_type <> 'requeued')});
	my $program = IPC::Run::start(
		[ qw(setpriv --pdeathsig KILL env PYTHONPATH=clients/python PGHOST=127.0.0.1 PGUSER=service PGDATABASE=postgres), 'PGPORT=' . $node->port,
			@{ $programs{$name} }, $kafka->brokers, $name, "00-$GIVEN-01" ],
		'<', \undef, '>', "$PostgreSQL::Test::Utils::log_path/traces_$name.log", '2>&1');

	# Later events of its key may be held behind it, and its requeue releases them.
	my $failed = "SELECT event_id FROM idem.dead_letter WHERE consumer = '$name'"
	  . q{ AND event_id::text IN (SELECT event_id::text FROM idem.outbox WHERE event_type = 'requeued')};
	my $letter = wait_until("$name: a dead letter", sub { return $node->value($failed) });
	$node->value("ALTER TABLE seen DROP CONSTRAINT broken; SELECT inbox_requeue('$name', '$letter')");
	wait_until("$name: all effects", sub { return $node->value('SELECT count(*) FROM seen') == 5 });
	$program->kill_kill;

	# The key of an event is the trace and the span in which it was emitted.
	my $request = $node->value("SELECT max(partition_key) FROM idem.outbox WHERE topic = '$name'");
	is($node->value(q{SELECT string_agg(event_type || ' ' || coalesce(trace || '-' || parent, 'new'), ', ' ORDER BY event_type) FROM seen}),
		"given $GIVEN, once new, outside new, plain $request, requeued $request", "$name: each effect's span has the parent that it should");
	is($node->value("SELECT string_agg(event_type || ' ' || coalesce(jsonb_array_length(headers), 0), ', ' ORDER BY event_type) FROM idem.outbox WHERE topic = '$name'"),
		'given 1, once 0, outside 0, plain 2, requeued 1', "$name: each event has the headers that it should");
}

$node->stop;
done_testing();
