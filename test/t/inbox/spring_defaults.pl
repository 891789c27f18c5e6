# A record listener and a batch listener without settings, on Spring Boot 3.5 and 4.  They stay out of their groups in
# a copy of the database, read a new group's records from the start, apply no aborted record, and skip none for which
# their own code throws.
#
# needs: kafka python java_package
# forms: extension

use strict;
use warnings FATAL => 'all';

use IPC::Run ();
use PostgreSQL::Test::Utils;
use Test::More;

use Idem::Cluster;
use Idem::Kafka;
use Idem::Shop qw(library);
use Idem::Wait;

my $BYTES = 'org.apache.kafka.common.serialization.ByteArrayDeserializer';
my $SPRINGS_ATTEMPTS = 10;

my $python = (library('python') // die 'no Python libraries') . '/bin/python';
my $jars = library('java') // die 'no Java libraries';
my $classes = PostgreSQL::Test::Utils::tempdir('java');
system_or_bail(qw(javac -J-XX:TieredStopAtLevel=1 -proc:none -parameters -d), $classes,
	'-cp', "$ENV{IDEM_JAVA_PACKAGE}:" . slurp_file("$jars/boot3"), 'test/support/clients/spring-consumer/Defaults.java');

my $kafka = Idem::Kafka->new;
my $node = Idem::Cluster->start_new('main', preload => 0, conf => "listen_addresses = '127.0.0.1'\n");
$node->value(q{CREATE ROLE service LOGIN; SELECT idem.grant_rights('consumer', 'service');
	CREATE TABLE entry (n integer GENERATED ALWAYS AS IDENTITY, topic text, name text);
	CREATE TABLE unknown (topic text, name text, tries integer DEFAULT 0);
	GRANT ALL ON entry, unknown TO service});

sub python
{
	my ($program, @arguments) = @_;

	IPC::Run::run([ $python, '-c', $program, $kafka->brokers, @arguments ], '>', \my $said) or die 'Python has failed';
	return $said;
}

# Each name has a Kafka transaction, and that of "aborted" is aborted once its records have been sent.
sub produce
{
	my @topics = @_;

	return python(<<~'END', @topics);
		import sys
		from confluent_kafka import Producer

		brokers, *topics = sys.argv[1:]
		producer = Producer({'bootstrap.servers': brokers, 'transactional.id': topics[0]})
		producer.init_transactions(120)
		for name in 'a', 'aborted', 'b', 'c':
		    producer.begin_transaction()
		    for topic in topics:
		        producer.produce(topic, name, 'acme', headers={'ce_id': f'{topic}-{name}'})
		    assert producer.flush(120) == 0
		    producer.abort_transaction(120) if name == 'aborted' else producer.commit_transaction(120)
		END
}

sub groups
{
	return python(<<~'END');
		import sys
		from confluent_kafka.admin import AdminClient

		admin = AdminClient({'bootstrap.servers': sys.argv[1]})
		print(*(group.group_id for group in admin.list_consumer_groups(request_timeout=120).result().valid))
		END
}

sub start
{
	my ($boot, $log) = @_;
	my $class_path = join ':', $classes, $ENV{IDEM_JAVA_PACKAGE},
	  grep { !m{(?:/jooq|-data-|aspect|spring-web|hibernate|jakarta.persistence|spring-orm|-jpa)[^/]*$} }
	  split /:/, slurp_file("$jars/$boot");

	return IPC::Run::start([
		qw(setpriv --pdeathsig KILL env PGHOST=127.0.0.1 PGUSER=service PGDATABASE=postgres), 'PGPORT=' . $node->port,
		qw(java -XX:TieredStopAtLevel=1 -XX:+UseSerialGC -cp), $class_path, 'shop.Defaults',
		"--spring.profiles.active=$boot", '--logging.level.idem=info',
		'--spring.kafka.bootstrap-servers=' . $kafka->brokers,
		map { "--spring.kafka.consumer.$_-deserializer=$BYTES" } qw(key value)
	], '<', \undef, '>', $log, '2>&1');
}

foreach my $boot (qw(boot3 boot4))
{
	my @topics = ("$boot-single", "$boot-batch");
	my $log = "$PostgreSQL::Test::Utils::log_path/spring_defaults_$boot.log";

	$kafka->create_topics(\@topics, 1);
	produce(@topics);
	$node->value("INSERT INTO unknown VALUES ('$_', 'b')") foreach @topics;
	$node->value(q{INSERT INTO idem.paused (reason) VALUES ('restored copy')});

	my $service = start($boot, $log);
	wait_until('the listeners wait', sub { return scalar(slurp_file($log) =~ /wallet reads no events/) });
	my $asked = "SELECT max(state_change) FROM pg_stat_activity WHERE usename = 'service'";
	foreach (1 .. 3)
	{
		my $before = $node->value($asked);
		wait_until('they ask again', sub { return $node->value($asked) ne $before });
	}
	unlike(groups(), qr/$boot/, "$boot: in a copy, no listener joins its group");

	$node->value('SELECT idem_resume()');
	wait_until('each listener has thrown more often than spring-kafka allows',
		sub { return $node->value("SELECT min(tries) > $SPRINGS_ATTEMPTS FROM unknown") eq 't' });
	like(groups(), qr/$boot-single/, "$boot: after the resume, they do");
	like(slurp_file($log), qr/wallet goes on/, "$boot: and the log says so");

	$node->value('DELETE FROM unknown');
	foreach my $topic (@topics)
	{
		my $applied = "SELECT string_agg(name, ' ' ORDER BY n) FROM entry WHERE topic = '$topic'";

		wait_until("$topic is read", sub { return scalar($node->value($applied) =~ /\bc\b/) });
		is($node->value($applied), 'a b c', "$topic: each committed record is applied, and no other");
	}
	$service->signal('TERM');
	$service->finish;
}

$node->stop;
done_testing();
