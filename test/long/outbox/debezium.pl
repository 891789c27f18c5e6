# The five steps of "From Debezium's outbox table" in docs/changing-kafka.md, with a real Debezium:
# while writes go on, and with writes stopped.
#
# needs: kafka debezium
# forms: extension

use strict;
use warnings FATAL => 'all';

use IPC::Run ();
use List::Util qw(uniq);
use PostgreSQL::Test::Utils;
use Test::More;

use Idem::Cluster;
use Idem::Consumer;
use Idem::Kafka;
use Idem::Readme;
use Idem::Wait;

my $jars = '';
IPC::Run::run([ 'bash', '-c', '. test/lib.sh && debezium_jars' ], '>', \$jars) or BAIL_OUT('no jars');
chomp $jars;
my ($trigger, $marker) = blocks("From Debezium's outbox table", 'sql');
my $kafka = Idem::Kafka->new;

# Starts a program that ends with this test at the latest.
sub start
{
	my (@command) = @_;

	return IPC::Run::start([ qw(setpriv --pdeathsig KILL), @command ], '<', '/dev/null');
}

# Its publication is the default one, for all tables: those of idem too.
sub start_debezium
{
	my ($node) = @_;
	my ($folder, $port, $brokers) = ($node->basedir, $node->port, $kafka->brokers);

	append_to_file("$folder/worker.properties", <<~"END");
		bootstrap.servers=$brokers
		key.converter=org.apache.kafka.connect.storage.StringConverter
		value.converter=org.apache.kafka.connect.storage.StringConverter
		offset.storage.file.filename=$folder/offsets
		offset.flush.interval.ms=1000
		plugin.discovery=service_load
		listeners=HTTP://127.0.0.1:0
		END
	append_to_file("$folder/connector.properties", <<~"END");
		name=outbox
		connector.class=io.debezium.connector.postgresql.PostgresConnector
		plugin.name=pgoutput
		database.hostname=127.0.0.1
		database.port=$port
		database.user=debezium
		database.dbname=postgres
		topic.prefix=shop
		table.include.list=public.outboxevent
		transforms=outbox
		transforms.outbox.type=io.debezium.transforms.outbox.EventRouter
		END
	my $connect = start(qw(java -Xmx512m -XX:TieredStopAtLevel=1 -Dorg.slf4j.simpleLogger.defaultLogLevel=warn -cp),
		"$jars/*", 'org.apache.kafka.connect.cli.ConnectStandalone', map { "$folder/$_.properties" } qw(worker connector));
	wait_until('Debezium streams', sub { return $node->value(q{SELECT count(*) FROM pg_stat_replication WHERE state = 'streaming'}) });
	return $connect;
}

# An application that locks its aggregate, and deletes each event at once.  The table "written" has what it committed.
sub start_shop
{
	my ($name) = @_;
	my $node = Idem::Cluster->start_new($name, kafka => $kafka, conf => "wal_level = logical\nmax_wal_senders = 4\nlisten_addresses = '127.0.0.1'\n");

	$kafka->create_topic("outbox.event.$name", 7);
	$node->safe_psql('postgres', <<~'END');
		CREATE TABLE outboxevent (id uuid PRIMARY KEY, aggregatetype varchar(255) NOT NULL, aggregateid varchar(255) NOT NULL,
			type varchar(255) NOT NULL, payload jsonb);
		CREATE TABLE account AS SELECT id, 0 AS version FROM generate_series(0, 19) AS id;
		CREATE TABLE written (id uuid, key text, version integer, payload jsonb);
		CREATE SEQUENCE turn;
		CREATE ROLE debezium LOGIN REPLICATION SUPERUSER;
		CREATE ROLE shop LOGIN;
		ALTER TABLE account ADD PRIMARY KEY (id);
		GRANT ALL ON outboxevent, account, written, turn TO shop;
		END
	append_to_file($node->basedir . '/write.sql', <<~"END");
		BEGIN;
		WITH a AS (UPDATE account SET version = version + 1 WHERE id = (SELECT nextval('turn') / 2 % 20) RETURNING *),
			w AS (INSERT INTO written SELECT gen_random_uuid(), 'acct-' || id || repeat(chr(233), id % 2), version,
				CASE WHEN version % 4 > 0 THEN jsonb_build_object('version', version, 'total', 1.50, 'note', chr(8364) || '"') END FROM a RETURNING *)
		INSERT INTO outboxevent SELECT id, '$name', key, 'changed', payload FROM w;
		DELETE FROM outboxevent;
		COMMIT;
		END
	return $node;
}

sub start_writers
{
	my ($node) = @_;

	return start(qw(pgbench -n -c 4 -R 100 -T 7200 -U shop -f), $node->basedir . '/write.sql', $node->connstr('postgres'));
}

sub stop_writers
{
	my ($node, $writers) = @_;
	my $sessions = q{SELECT count(*) FROM pg_stat_activity WHERE usename = 'shop'};

	is($node->value($sessions), 4, 'no writer has failed');
	$writers->kill_kill;
	return wait_until('the writers are gone', sub { return !$node->value($sessions) });
}

sub more_events
{
	my ($node) = @_;
	my $before = $node->value('SELECT count(*) FROM written');

	return wait_until('100 more events are written', sub { return $node->value('SELECT count(*) FROM written') >= $before + 100 });
}

# The five steps; $between is called between them, and $waiting while step 3 waits.
sub cut_over
{
	my ($node, $connect, $between, $waiting) = @_;

	$node->value(q{SELECT idem.grant_rights('application', 'shop'), idem_pause()});
	$between->();
	$node->safe_psql('postgres', $trigger);
	my $position = $node->value('SELECT pg_current_wal_insert_lsn()');
	$between->();
	wait_until('the slot has passed the position',
		sub { $waiting->(); return $node->value("SELECT count(*) FROM pg_replication_slots WHERE confirmed_flush_lsn > '$position'") });
	$connect->kill_kill;
	$between->();
	$node->value('SELECT idem_resume()');
	$between->();
	wait_until('the slot is dropped', sub { return $node->value('SELECT count(pg_drop_replication_slot(slot_name)) FROM pg_replication_slots WHERE NOT active') });
	return;
}

# Compares the topic with what was written, and returns who sent the events: a list of the combinations seen.
sub check_topic
{
	my ($node) = @_;
	my (%written, %value, %first, %senders, %partitions);

	$node->wait_published;
	foreach my $row ($node->rows(q{SELECT id, encode(convert_to(key, 'UTF8'), 'hex') AS key, encode(convert_to(payload::text, 'UTF8'), 'hex') AS value
		FROM written ORDER BY version}))
	{
		push @{ $written{ pack 'H*', $row->{key} } }, $row->{id};
		$value{ $row->{id} } = defined $row->{value} ? pack('H*', $row->{value}) : undef;
	}
	my @records = read_topic($kafka, 'outbox.event.' . $node->name);
	foreach my $record (@records)
	{
		my $id = header($record, 'id');
		my $sender = header($record, 'ce_id') ? 'idem' : 'Debezium';

		push @{ $first{ $record->{key} } }, $id unless $senders{$id};
		push @{ $senders{$id} }, $sender;
		$partitions{$sender}{"$record->{key} in $record->{partition}"} = 1;
	}
	note(scalar(@records) . ' records of ' . keys(%value) . ' events');
	is_deeply(\%first, \%written, 'every event arrives with its key and id, and first deliveries are in order');
	is_deeply([ map { $_->{value} } @records ], [ map { $value{ header($_, 'id') } } @records ], 'both send the same values');
	is_deeply($partitions{idem}, $partitions{Debezium}, 'each key keeps its partition');
	return [ uniq sort map { "@$_" } values %senders ];
}

{
	my $node = start_shop('busy');
	my $connect = start_debezium($node);
	my $writers = start_writers($node);

	# Debezium lags: an event that only it will send must not be overtaken or left behind.
	$connect->signal('STOP');
	cut_over($node, $connect, sub { return more_events($node) }, sub { return $connect->signal('CONT') });
	stop_writers($node, $writers);
	is_deeply(check_topic($node), [ 'Debezium', 'Debezium idem', 'idem' ], 'while writes go on, some events come from both');
	$node->stop;
}

{
	my $node = start_shop('quiet');
	my $connect = start_debezium($node);
	my $writers = start_writers($node);

	more_events($node);
	stop_writers($node, $writers);
	$kafka->create_topic('outbox.event.cutover');
	cut_over($node, $connect, sub { return }, sub { return $node->value($marker) });
	$writers = start_writers($node);
	more_events($node);
	stop_writers($node, $writers);
	is_deeply(check_topic($node), [qw(Debezium idem)], 'with writes stopped, none comes twice');
	$node->stop;
}

done_testing;
