# inbox.consume with two members of a group on a real Kafka: through a missing table, an outage of the database, a kill,
# SIGTERM and a wait in a copy of the database, every event has one effect or one dead letter.  It has the clients of
# the READMEs' listings, and with IDEM_LONG the others, and a group that an annotated listener shares with a bean of
# InboxConsumer (spring-own).  IDEM_CLIENTS names some.  The TypeScript member loads IDEM_NODE_PACKAGE.
#
# needs: kafka python typescript java_package slow
# forms: extension
# release: extension:long

use strict;
use warnings FATAL => 'all';

use IPC::Run ();
use JSON::PP qw(decode_json);
use POSIX qw(WNOHANG);
use PostgreSQL::Test::Utils;
use Test::More;

use Idem::Cluster;
use Idem::Kafka;
use Idem::Shop qw(library);
use Idem::Wait;

my $PARTITIONS = 4;
my @clients =
  $ENV{IDEM_LONG}
  ? qw(kafkajs spring-own spring-own-objects spring-own-protocol)
  : qw(aiokafka confluent spring spring-own platformatic);
@clients = split /,/, $ENV{IDEM_CLIENTS} if $ENV{IDEM_CLIENTS};
my $python = (library('python') // die 'no Python libraries') . '/bin/python';

# With the new group protocol, the broker sets these times.
my $times = join '', map { "group.consumer.$_\ngroup.consumer.min.$_\n" } qw(session.timeout.ms=6000 heartbeat.interval.ms=500);
my $kafka = Idem::Kafka->new($ENV{IDEM_LONG} ? (conf => $times) : ());
my $node = Idem::Cluster->start_new('main', preload => 0, conf => "listen_addresses = '127.0.0.1'\n");
$node->value(q{CREATE ROLE service LOGIN; SELECT idem.grant_rights('consumer', 'service')});

# The Java package with its tests, without JPA.
my $unused = qr{(?:/jooq|-data-|aspect|spring-web|hibernate|jakarta.persistence|spring-orm|-jpa)[^/]*$};
my $class_path = join ':', $ENV{IDEM_JAVA_PACKAGE},
  grep { !/$unused/ } split /:/, slurp_file((library('java') // die 'no Java libraries') . '/class-path');

sub start
{
	my ($client, $batch_size, $topic) = @_;
	my $log = "$PostgreSQL::Test::Utils::log_path/" . join('_', 'consumers', $client, $batch_size, $topic // ()) . '.log';
	my @command =
		$client =~ /^spring/ ? (qw(java -XX:TieredStopAtLevel=1 -XX:+UseSerialGC -cp), $class_path,
			$client =~ /-own/ ? 'idem.OwnMember' : 'idem.Listener')
	  : $client =~ /^(?:confluent|aiokafka)/ ? ($python, 'test/support/consumers/consumer.py')
	  : ('node', 'test/support/consumers/consumer.cjs');
	my $pid = fork // die "fork: $!";

	return { pid => $pid, log => $log } if $pid;
	open STDOUT, '>', $log or POSIX::_exit(127);
	open STDERR, '>&', \*STDOUT or POSIX::_exit(127);
	exec qw(setpriv --pdeathsig KILL env PYTHONPATH=clients/python PGHOST=127.0.0.1 PGUSER=service PGDATABASE=postgres), 'PGPORT=' . $node->port,
	  @command, $client, $kafka->brokers, $topic // $client, $batch_size
	  or POSIX::_exit(127);
}

sub exit_status
{
	my ($member) = @_;

	wait_until('the member exits', sub { return waitpid $member->{pid}, WNOHANG });
	return $? & 127 ? 128 + ($? & 127) : $? >> 8;
}

# Events FIRST to LAST, over all partitions.  Every 25th can't be applied.  Only every tenth comes twice, since a copy hides a loss.
sub produce
{
	my ($topic, $first, $last) = @_;

	return system_or_bail($python, '-c', <<'END', $kafka->brokers, $topic, $first, $last, $PARTITIONS);
import sys
from confluent_kafka import Producer

first, last, partitions = map(int, sys.argv[3:])
producer = Producer({'bootstrap.servers': sys.argv[1], 'enable.idempotence': True})
for n in [*range(first, last + 1), *range(first + 9, last + 1, 10)]:
    producer.produce(sys.argv[2], str(n) if n % 25 else 'bad', headers={'ce_id': f'event-{n}'}, partition=n % partitions)
sys.exit(producer.flush(120))
END
}

# In each partition, a transaction with one of the events from FIRST on, and then one that is aborted.
sub produce_in_transactions
{
	my ($topic, $first) = @_;

	return system_or_bail($python, '-c', <<'END', $kafka->brokers, $topic, $first, $PARTITIONS);
import sys
from confluent_kafka import Producer

first, partitions = map(int, sys.argv[3:])
producer = Producer({'bootstrap.servers': sys.argv[1], 'transactional.id': sys.argv[2]})
producer.init_transactions()
for start, end in (first, producer.commit_transaction), (first + partitions, producer.abort_transaction):
    producer.begin_transaction()
    for n in range(start, start + partitions):
        producer.produce(sys.argv[2], str(n), headers={'ce_id': f'event-{n}'}, partition=n % partitions)
    producer.flush(120)
    end()
END
}

sub all_done
{
	my ($last, $what) = @_;
	my $outcomes = q{SELECT 'credit ' || n FROM credit
		UNION ALL SELECT 'dead ' || encode(message_id, 'escape') FROM idem.dead_letter WHERE state = 'dead'};
	my @wanted = map { $_ % 25 ? "credit $_" : "dead event-$_" } 1 .. $last;

	wait_until($what, sub { my $seen = $node->value("SELECT count(*) FROM ($outcomes) AS o"); return ($seen >= $last, $seen) });
	return is_deeply([ sort split /\n/, $node->value($outcomes) ], [ sort @wanted ], $what);
}

sub forget_events
{
	return $node->value('TRUNCATE idem.inbox, idem.inbox_attempt, idem.dead_letter');
}

sub replace_database_with_clone
{
	$node->leave('postgres');
	$node->value($_, 'template1')
	  foreach 'CREATE DATABASE clone TEMPLATE postgres', 'DROP DATABASE postgres',
	  'ALTER DATABASE clone RENAME TO postgres';
	return;
}

# Returns the member, which has waited in a copy while the topic had events for it.
sub start_in_copy
{
	my ($client) = @_;
	my $credits = $node->value('SELECT count(*) FROM credit');
	my $lags = group_of($client)->{lags};
	my $logged = -s $node->logfile;

	replace_database_with_clone();
	$node->value(q{ALTER ROLE service SET log_statement = 'all'});
	my $member = start($client, 20);
	wait_until('the member asks again, after it has said why it waits', sub {
		my $has_said = -e $member->{log} && slurp_file($member->{log}) =~ /wallet reads no events: .* \(clone\)/;
		$logged = -s $node->logfile if !$has_said;
		return $has_said && slurp_file($node->logfile, $logged) =~ /inbox_copy_reason/;
	});
	is_deeply(group_of($client), { members => [], joined => 0, lags => $lags },
		"$client: in a copy, a member stays outside the group, and leaves its offsets alone");
	is($node->value('SELECT count(*) FROM credit'), $credits, "$client: and applies nothing");
	$node->value('ALTER ROLE service RESET log_statement');
	return $member;
}

sub try_client
{
	my ($client) = @_;
	my $in_spring = $client =~ /^spring/;

	$kafka->create_topic($client, $PARTITIONS);
	forget_events();
	$node->value('SET client_min_messages = warning; DROP TABLE IF EXISTS credit');
	produce($client, 1, 100);
	my @members = map { start($client, $_) } 1, 20;
	if ($in_spring)
	{
		wait_until('a member says why it waits', sub { return grep { -e $_->{log} && slurp_file($_->{log}) =~ /"credit" does not exist; waiting/ } @members });
		kill 'TERM', map { $_->{pid} } @members;
	}
	is(exit_status($_), $in_spring ? 143 : 1, "$client: a member ends while the table is missing") foreach @members;

	$node->value('CREATE TABLE credit (n integer CHECK (n >= 0)); GRANT INSERT ON credit TO service');
	@members = map { start($client, $_) } 1, 20;
	all_done(100, "$client: a new group starts at the earliest record, and the missing table has cost none");

	$node->stop('immediate');
	produce($client, 101, 200);
	wait_until('a member has met the outage', sub { return grep { slurp_file($_->{log}) =~ /trying again|Failed to validate|marked as broken/ } @members });
	$node->start;
	all_done(200, "$client: nor has an outage");

	my $locker = $node->session;
	$locker->query('BEGIN; LOCK credit');
	produce($client, 201, 300);
	wait_until('both members are in an effect', sub { return $node->value('SELECT count(*) FROM pg_locks WHERE NOT granted') >= 2 });
	kill 'KILL', $members[1]{pid};
	exit_status($members[1]);
	$locker->query('COMMIT');
	all_done(300, "$client: the other member takes over from one that is killed");

	$node->value(qq{SELECT inbox_fail('wallet', '$client', 0, 0, 'bug', 'letter', value => '1', max_attempts => 1), inbox_requeue('wallet', 'letter')});
	wait_until('the requeued letter is applied', sub { return $node->value('SELECT count(*) FROM credit WHERE n = 1') == 2 });
	$node->value('DELETE FROM credit WHERE ctid = (SELECT max(ctid) FROM credit WHERE n = 1)');

	# In Spring, a member waits for a statement that is under way.
	$locker->query('BEGIN; LOCK credit') unless $in_spring;
	produce($client, 301, 350);
	wait_until('the member is in an effect', sub { return $node->value('SELECT count(*) FROM pg_locks WHERE NOT granted') }) unless $in_spring;
	kill 'TERM', $members[0]{pid};
	is(exit_status($members[0]), $in_spring ? 143 : 0, "$client: SIGTERM ends a member");
	unlike(slurp_file($members[0]{log}), qr/Unclosed|could not leave/, "$client: which closes its client");
	$locker->quit;

	# Without the ids, each event that is read again is credited again.
	$node->value(q{DELETE FROM idem.inbox
		WHERE event_id IN (SELECT idem.inbox_id('event-' || n) FROM generate_series(1, 100) AS n)});
	produce($client, 351, 400);
	my $last = start_in_copy($client);
	$node->value('SELECT idem_resume()');
	all_done(400, "$client: after idem_resume(), it goes on exactly where SIGTERM has ended the other");

	produce_in_transactions($client, 401);
	wait_for_group($client, 1, '0 0 0 0');
	all_done(404, "$client: the lag reaches zero after a transactional producer, whose aborted events have no effect");
	kill 'TERM', $last->{pid};
	exit_status($last);
	return;
}

# As the broker sees the group of a topic: the ids of the members that have partitions, and the lag of each partition.
sub group_of
{
	my ($topic) = @_;

	IPC::Run::run([ $python, 'test/support/consumers/group.py', $kafka->brokers, $topic, $PARTITIONS ], '>', \my $said) or die 'group.py failed';
	return decode_json($said);
}

sub wait_for_group
{
	my ($topic, $members, $lags) = @_;

	return wait_until("$topic has $members members, and the lags $lags", sub {
		my $group = group_of($topic);
		my $seen = @{ $group->{members} } . ": @{ $group->{lags} }";
		return (scalar($seen =~ /^$members: $lags$/) && $group, $seen);
	});
}

sub reports
{
	my ($member, $wanted, $what) = @_;

	wait_until($what, sub { my $seen = (slurp_file($member->{log}) =~ /: (status .*)/g)[-1] // ''; return ($seen eq $wanted, $seen) });
	return pass($what);
}

# Both rebalances meet records that are polled and not done.  Returns the new member.
sub move_from_listener
{
	my ($client, $topic) = @_;

	produce($topic, 1, 100);
	my $listener = start('spring', 1, $topic);
	wait_for_group($topic, 1, '0 0 0 0');
	$node->value(q{DELETE FROM idem.inbox; UPDATE refused SET events = '[400,)'});    # an event that is read again is credited again

	produce($topic, 101, 700);
	my $member = start($client, 1, $topic);
	wait_for_group($topic, 2, '.*');
	reports($member, 'status RETRYING, gauge [retrying], 2 partitions', "$client: it shares the partitions with a listener");
	$node->value('UPDATE refused SET events = NULL');
	wait_for_group($topic, 2, '0 0 0 0');
	reports($member, 'status WORKING, gauge [working], 2 partitions', "$client: both have done their part");

	$node->value(q{UPDATE refused SET events = '[850,)'});
	produce($topic, 701, 1000);
	kill 'TERM', $listener->{pid};
	exit_status($listener);
	reports($member, 'status RETRYING, gauge [retrying], 4 partitions', "$client: and then has them all");
	$node->value('UPDATE refused SET events = NULL');
	wait_for_group($topic, 1, '0 0 0 0');
	all_done(1000, "$client: the move has lost and repeated nothing");
	return $member;
}

# More records wait behind the event than the member reads ahead.
sub hold_one_partition
{
	my ($client, $topic, $member) = @_;
	my $members = group_of($topic)->{members};

	$node->value(q{UPDATE refused SET events = '[1001,1001]'});
	produce($topic, 1001, 1004);
	reports($member, 'status RETRYING, gauge [retrying], 4 partitions', "$client: an event waits for a repair");
	IPC::Run::run([ qw(kcat -P -p 1 -H ce_id=event-1001 -t), $topic, '-b', $kafka->brokers ], '<', \("1001\n" x 2000)) or die 'kcat failed';
	wait_until('the wait, with two seconds between tries, has outlasted max.poll.interval.ms',
		sub { return 8 <= (() = slurp_file($member->{log}) =~ /; waiting for a repair$/mg) });
	produce($topic, 1005, 1008);
	is_deeply(wait_for_group($topic, 1, '0 2002 0 0')->{members}, $members, "$client: the member has stayed in its group");
	is($node->value('SELECT array_agg(n ORDER BY n) FROM credit WHERE n > 1000'), '{1002,1003,1004,1006,1007,1008}', "$client: only one partition waits");
	$node->value('UPDATE refused SET events = NULL');
	wait_for_group($topic, 1, '0 0 0 0');
	return all_done(1008, "$client: and goes on after the repair");
}

sub try_own_consumer
{
	my ($client) = @_;
	my $topic = "$client-moved";

	$kafka->create_topic($topic, $PARTITIONS);
	forget_events();
	$node->value(<<'END');
TRUNCATE credit;
CREATE TABLE refused AS SELECT NULL::int4range AS events;
CREATE FUNCTION refuse() RETURNS trigger SECURITY DEFINER LANGUAGE plpgsql AS $$
BEGIN
	IF NEW.n <@ (SELECT events FROM refused) THEN RAISE undefined_table; END IF;
	RETURN NEW;
END $$;
CREATE TRIGGER refuse BEFORE INSERT ON credit FOR EACH ROW EXECUTE FUNCTION refuse();
END
	my $member = move_from_listener($client, $topic);
	hold_one_partition($client, $topic, $member);

	$node->value(q{UPDATE refused SET events = '[1009,1009]'});
	produce($topic, 1009, 1009);
	reports($member, 'status RETRYING, gauge [retrying], 4 partitions', "$client: another event waits");
	my $logged = -s $member->{log};
	kill 'TERM', $member->{pid};
	is(exit_status($member), 143, "$client: SIGTERM ends the wait");
	is_deeply(group_of($topic), { members => [], joined => 0, lags => [ 0, 1, 0, 0 ] },
		"$client: the member has left, without committing that event");
	is_deeply([ grep { / (?:WARN|ERROR) / && !/: status |waiting for a repair$/ } split /\n/, slurp_file($member->{log}, $logged) ], [], "$client: and without a warning");
	$node->value('DROP TRIGGER refuse ON credit; DROP FUNCTION refuse; DROP TABLE refused');
	return;
}

foreach my $client (@clients)
{
	try_client($client);
	try_own_consumer($client) if $ENV{IDEM_LONG} && $client =~ /-own/;
}
$node->stop;
done_testing();
