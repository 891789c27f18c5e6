# The Spring service of test/support/clients/spring-consumer/Defaults.java, and its topic "orders".

package Idem::Listeners;

use strict;
use warnings FATAL => 'all';

use Carp qw(croak);
use IPC::Run ();
use PostgreSQL::Test::Utils;

use Idem::Shop qw(library);
use Idem::Wait;

my $PRODUCER = <<~'END';
	import json
	import sys
	from confluent_kafka import Producer

	brokers, *events = sys.argv[1:]
	producer = Producer({'bootstrap.servers': brokers, 'transactional.id': 'shop'})
	producer.init_transactions(120)
	for event in events:
	    kind, name = event.split()
	    value = name if name == 'unreadable' else json.dumps({'name': name})
	    producer.begin_transaction()
	    producer.produce('orders', value, name, headers={'ce_id': event, 'ce_type': kind})
	    assert producer.flush(120) == 0
	    producer.abort_transaction(120) if name == 'aborted' else producer.commit_transaction(120)
	END

# Creates the topic and the tables.  The jars come before those of Spring Boot.
sub new
{
	my ($class, $kafka, $node, @jars) = @_;
	my $classes = PostgreSQL::Test::Utils::tempdir('java');
	my $unused = qr{(?:/jooq|-data-|aspect|spring-web|hibernate|jakarta.persistence|spring-orm|-jpa)[^/]*$};
	my @libraries = split /:/, slurp_file((library('java') // croak 'no Java libraries') . '/class-path');
	my $class_path = join ':', $classes, $ENV{IDEM_JAVA_PACKAGE}, @jars, grep { !/$unused/ } @libraries;

	system_or_bail(qw(javac -J-XX:TieredStopAtLevel=1 -proc:none -parameters -d), $classes, '-cp', $class_path,
		'test/support/clients/spring-consumer/Defaults.java');
	$kafka->create_topics(['orders'], 1);
	$node->value(q{CREATE ROLE service LOGIN; SELECT idem.grant_rights('consumer', 'service');
		CREATE TABLE entry (n integer GENERATED ALWAYS AS IDENTITY, what text); CREATE TABLE heard (value text);
		GRANT ALL ON entry, heard TO service});
	return bless { kafka => $kafka, node => $node, class_path => $class_path }, $class;
}

sub start
{
	my ($self, @options) = @_;

	$self->{log} = "$PostgreSQL::Test::Utils::log_path/listeners.log";
	$self->{process} = IPC::Run::start([
		qw(setpriv --pdeathsig KILL env PGHOST=127.0.0.1 PGUSER=service PGDATABASE=postgres),
		'PGPORT=' . $self->{node}->port, qw(java -XX:TieredStopAtLevel=1 -XX:+UseSerialGC -cp), $self->{class_path},
		'shop.Defaults', '--spring.kafka.bootstrap-servers=' . $self->{kafka}->brokers, @options
	], '<', \undef, '>', $self->{log}, '2>&1');
	return;
}

sub stop
{
	my ($self) = @_;

	$self->{process}->signal('TERM');
	return $self->{process}->finish;
}

sub logged
{
	my ($self) = @_;

	return slurp_file($self->{log});
}

# Each event is a type and a name, which is also its key, in a Kafka transaction of its own.  That of the name
# "aborted" is aborted, and the name "unreadable" is no JSON.
sub produce
{
	my ($self, @events) = @_;
	my $python = (library('python') // croak 'no Python libraries') . '/bin/python';

	return system_or_bail($python, '-c', $PRODUCER, $self->{kafka}->brokers, @events);
}

# Returns all entries, in the order in which they were made, once this one is among them.
sub entries_up_to
{
	my ($self, $last) = @_;

	return wait_until("$last is applied", sub {
		my $entries = $self->{node}->value(q{SELECT string_agg(what, ', ' ORDER BY n) FROM entry});

		return (index($entries, $last) >= 0 && $entries, $entries);
	});
}

sub wait_for_state
{
	my ($self, $state) = @_;

	return wait_until("the health is UP, and the consumer $state", sub {
		my $last = ($self->logged =~ /^health (.*)/mg)[-1] // '';

		return (scalar($last =~ /^UP .*wallet=$state\b/), $last);
	});
}

1;
