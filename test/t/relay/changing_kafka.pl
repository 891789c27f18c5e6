# The steps of docs/changing-kafka.md, while a database of each form keeps writing to the topic.  A poll loop on
# "latest" applies each event once and in its key's order.  The long form also recreates a topic that still exists,
# and moves with MirrorMaker 2.
#
# needs: kafka relay java_package
# long needs: mirror
# forms: both
# release: both:long

use strict;
use warnings FATAL => 'all';

use IPC::Run ();
use List::Util qw(max);
use PostgreSQL::Test::Utils;
use Test::More;
use Text::ParseWords qw(shellwords);

use Idem::Cluster;
use Idem::Kafka;
use Idem::Readme;
use Idem::Relay;
use Idem::Shop qw(library);
use Idem::Wait;

my $topic = 'shop.orders';
my $keys = 6;    # of each database
my ($pause, $show_state, $show_letters) = blocks('Pause and drain', 'sql');
my ($show_lag) = blocks('Pause and drain');
my ($list_and_requeue, $discard) = blocks('List, requeue and discard', 'sql');
my ($requeue) = $list_and_requeue =~ /^(SELECT inbox_requeue.*reason.*)/m;
my ($grow, $show_partitions, $start_at_zero) = blocks('Add partitions');
my ($move_grown) = blocks('Add partitions', 'sql');
my ($move_recreated) = blocks('Recreate a topic', 'sql');
my ($move_all) = blocks('Move to another cluster', 'sql');
my (undef, $delete, $create, $show_created, $rewind) = blocks('Recreate a topic');
my ($resend) = blocks('If the topic is already gone', 'sql');
my (undef, $show_last_records, $start_at_end) = blocks('Move to another cluster');
my ($set_brokers, $show_brokers) = blocks("Switch the extension's relay", 'sql');
my ($resume) = blocks('Resume after the change', 'sql');

my @java = qw(java -XX:TieredStopAtLevel=1 -XX:+UseSerialGC);
my $folder = PostgreSQL::Test::Utils::tempdir();
my $class_path = join ':', $folder, $ENV{IDEM_JAVA_PACKAGE},
  grep { !m{(?:/jooq|-data-|aspect|spring-web|hibernate|jakarta.persistence|spring-orm|-jpa)[^/]*$} }
  split /:/, slurp_file(library('java') . '/class-path');
system_or_bail(qw(javac -J-XX:TieredStopAtLevel=1 -proc:none -d), $folder, '-cp', $class_path,
	'test/support/clients/spring-consumer/TwoGroups.java');

my $kafka = Idem::Kafka->new(nodes => 3, conf => "broker.session.timeout.ms=60000\n");
$kafka->create_topic($topic, 3);
my @producers = map {
	Idem::Cluster->start_new($_, kafka => $kafka, plain => $_ eq 'plain',
		conf => "fsync = off\nlisten_addresses = '127.0.0.1'\n")
} qw(extension plain);
my ($extension, $plain) = @producers;
my $consumer = $extension;
$_->value(q{CREATE SEQUENCE rounds; CREATE ROLE operator; SELECT idem.grant_rights('operator', 'operator')})
  for @producers;
$consumer->value("CREATE TABLE $_ (key text, round integer, applied serial)") for qw(careful control);

my @loads = map { start_load($_) } @producers;
my $has_control = 'true';
my $loops = start_loops('earliest');

add_partitions();
move_without_mirror();
recreate_topic() if $ENV{IDEM_LONG};
replace_deleted_topic();
move_with_mirror() if $ENV{IDEM_LONG};
stop($_) for $loops, @loads;
done_testing();

sub start
{
	my ($name, @command) = @_;

	return IPC::Run::start([ qw(setpriv --pdeathsig KILL), @command ],
		'<', '/dev/null', '>>', "$PostgreSQL::Test::Utils::log_path/changing_kafka_$name.log", '2>&1');
}

sub stop
{
	my ($process) = @_;

	$process->signal('TERM');
	return $process->finish;
}

# Each round gives every key an event with the round's number.  On a busy machine, the rounds slow down too.
sub start_load
{
	my ($node) = @_;
	my $name = $node->name;

	append_to_file("$folder/$name.sql", "SELECT outbox_emit('$topic', '$name-' || key, 'e', to_jsonb(round))
		FROM nextval('rounds') AS round, generate_series(1, $keys) AS key;\n\\sleep 1 s\n");
	return start('load', qw(pgbench -n --time 86400 -f), "$folder/$name.sql", $node->connstr('postgres'));
}

sub start_loops
{
	my ($reset) = @_;
	my $bytes = 'org.apache.kafka.common.serialization.ByteArrayDeserializer';

	return start('loops', @java, '-cp', $class_path, 'shop.TwoGroups', "--control=$has_control",
		'--spring.datasource.url=jdbc:postgresql://127.0.0.1:' . $consumer->port . '/postgres',
		'--spring.datasource.username=' . $consumer->value('SELECT current_user'),
		'--spring.kafka.bootstrap-servers=' . $kafka->brokers,
		map { "--spring.kafka.consumer.$_" }
		  "auto-offset-reset=$reset", "key-deserializer=$bytes", "value-deserializer=$bytes");
}

sub operate
{
	my ($node, $sql) = @_;

	return $node->value("SET ROLE operator; $sql" =~ s/wallet/careful/r);
}

sub wait_result
{
	my ($node, $sql, $expected) = @_;

	return wait_until("$sql returns '$expected'", sub {
		my $seen = operate($node, $sql);

		return ($seen eq $expected, $seen);
	});
}

# The deadline counts from the consumer's last effect.
sub wait_true
{
	my ($node, $sql) = @_;

	return wait_until($sql,
		sub { return ($node->value($sql) eq 't', $consumer->value('SELECT count(*) FROM careful')) });
}

# Runs a command as the page prints it, and returns its output.
sub run_printed
{
	my ($command, $brokers) = @_;
	my %class =
	  ('kafka-topics.sh' => 'TopicCommand', 'kafka-consumer-groups.sh' => 'consumer.group.ConsumerGroupCommand');

	$brokers //= $kafka->brokers;
	my ($tool, @arguments) = shellwords($command =~ s/\\\n//r =~ s/\S+:9092/$brokers/r =~ s/wallet/careful/r);
	return $kafka->run_java("org.apache.kafka.tools.$class{$tool}", @arguments) if $class{$tool};
	return (run_command([ $tool, @arguments ]))[0];
}

sub wait_output
{
	my ($pattern, @command) = @_;

	return wait_until("the output matches $pattern", sub {
		my $said = run_printed(@command);

		return (scalar $said =~ $pattern, $said);
	});
}

# The tool lists the new offsets only when Kafka has seen the group's members leave.
sub set_offsets
{
	my ($command) = @_;

	return wait_output(qr/\Q$topic\E +\d+ +\d+/, $command);
}

sub wait_no_lag
{
	return wait_until('the group has no lag', sub {
		my $said = run_printed($show_lag);
		my @lags = $said =~ /\Q$topic\E +\d+ +\S+ +[1-9]\d* +(\S+)/g;

		return (@lags && !grep({ $_ ne '0' } @lags), $said);
	});
}

# Waits until both databases have written a further round, and returns its number.
sub next_round
{
	my $round = 1 + max map { $_->value('SELECT last_value FROM rounds') } @producers;

	wait_true($_, "SELECT last_value > $round FROM rounds") for @producers;
	return $round;
}

sub publish_round
{
	my $round = next_round();

	wait_true($_, "SELECT bool_and(published_at IS NOT NULL) FROM idem.outbox WHERE payload::integer <= $round")
	  for @producers;
	return;
}

# Lets a group catch up, and returns the keys whose effects are not the rounds 1, 2, 3 and so on.
sub wrong_keys
{
	my ($group) = @_;
	my $round = next_round();

	wait_true($consumer, "SELECT count(DISTINCT key) = 2 * $keys FROM $group WHERE round >= $round");
	return $consumer->value("SELECT DISTINCT key
		FROM (SELECT *, row_number() OVER (PARTITION BY key ORDER BY applied) FROM $group) AS effect
		WHERE round <> row_number ORDER BY key");
}

# A bug, which is then fixed, holds up a key of the load.  It also rejects a round 0, which must never be applied.
sub cause_dead_letters
{
	$consumer->value(q{ALTER TABLE careful ADD CONSTRAINT bug CHECK (key NOT IN ('plain-1', 'unwanted')) NOT VALID});
	$plain->emit($topic, key => 'unwanted', payload => '0');
	wait_true($consumer, 'SELECT count(DISTINCT key) = 2 FROM idem.open_letters');
	$consumer->value('ALTER TABLE careful DROP CONSTRAINT bug');
	return;
}

sub pause_relays
{
	operate($_, $pause) for @producers;
	wait_result($_, $show_state, 'paused|0') for @producers;
	return;
}

sub pause_and_drain
{
	cause_dead_letters();
	pause_relays();
	wait_no_lag();

	my ($unwanted) = operate($consumer, $show_letters) =~ /^careful\|([^|]+)\|.*\|unwanted\|/m;
	operate($consumer, $discard =~ s/order-8812:placed/$unwanted/r);
	operate($consumer, $requeue);
	wait_result($consumer, $show_letters, '');
	return stop($loops);
}

# The loops start as late as can be, when Kafka has the events of the pause.
sub resume_ok
{
	my ($change) = @_;

	operate($_, $resume) for @producers;
	publish_round();
	$loops = start_loops('latest');
	return is(wrong_keys('careful'), '', "$change: each effect is there once, and in its key's order");
}

sub add_partitions
{
	is(wrong_keys('control'), '', 'at first, the control group misses nothing');
	pause_and_drain();
	run_printed($grow);
	wait_output(qr/from broker \S+ \Q$_\E.* with 6 partitions/s, $show_partitions, $_) for split /,/, $kafka->brokers;
	set_offsets($start_at_zero);
	operate($_, $move_grown) for @producers;
	resume_ok('added partitions');

	my @moved = map {
		$_->value('SELECT DISTINCT partition_key FROM idem.outbox WHERE kafka_partition >= 3 ORDER BY 1')
		  || die 'no key has moved'
	} @producers;
	is(wrong_keys('control') =~ s/\nunwanted//r, join("\n", @moved), 'without offset 0, each moved key loses events');
	$has_control = 'false';
	return;
}

sub recreate_topic
{
	pause_and_drain();
	run_printed($delete);
	run_printed($create =~ s/factor 3/factor 1/r);
	wait_output(qr/with 2 partitions/, $show_created);
	set_offsets($rewind);
	operate($_, $move_recreated) for @producers;
	return resume_ok('a recreated topic');
}

# The topic is deleted with unread records, and under running relays.
sub replace_deleted_topic
{
	my $since = $consumer->value('SELECT now()');

	is(wrong_keys('careful'), '', 'the events before the range of the resend are applied');
	stop($loops);
	publish_round();
	$kafka->delete_topic($topic);
	next_round();
	pause_relays();
	$kafka->create_topic($topic, 3);
	set_offsets($rewind);
	operate($_, $move_recreated) for @producers;
	operate($_, $resend =~ s/since => '.*?'/since => '$since'/r) for @producers;
	return resume_ok('a topic that was gone');
}

# The operator knows only of the publisher, and takes the page's commands in their order.  A check has to reveal the
# spare, which would otherwise publish to the old cluster one day.
sub switch_idem_relay
{
	my ($old, $new) = @_;
	my $section = section_of('docs/changing-kafka.md', 'Switch `idem-relay`');
	my $publisher = $plain->{relay}{postgres};
	my $backend = wait_until('the publisher is connected', sub { return $plain->value('SELECT idem.relay_pid()') });
	my $spare = Idem::Relay->start(
		[ '--dbname', $plain->connstr('postgres') . " user='idem relay'", '--brokers', $old->brokers ]);
	my @seen;

	$spare->wait_logged(qr/standing by|took over/);
	$plain->{kafka} = $new;
	for my $command ($section =~ /^ *(sudo systemctl .*|SELECT .*)/mg)
	{
		$publisher->end('KILL') if $command =~ /systemctl (?:stop|restart)/;
		$plain->launch_relay('postgres') if $command =~ /systemctl (?:start|restart)/;
		next unless $command =~ /^SELECT/;

		# Where the page waits for 15 seconds, this waits until another instance has taken over.
		my $after_takeover = $command =~ s/;/ WHERE pid <> $backend/r;
		push @seen, wait_until('an instance takes over', sub { return operate($plain, $after_takeover) });
		if ($seen[-1] eq $old->brokers)
		{
			$spare->end('TERM');
			wait_result($plain, $command, '');
		}
	}
	return is_deeply(\@seen, [ $old->brokers, $new->brokers ], 'a forgotten spare is found before a relay starts');
}

# The old cluster runs until the check, so that a relay which still wrote to it would lose events.
sub switch_to
{
	my ($new, $change) = @_;
	my $old = $kafka;

	$kafka = $new;
	set_offsets($start_at_end);
	operate($_, $move_all) for @producers;
	$extension->value($set_brokers =~ s/new-kafka1:9092/$new->brokers/er);
	wait_result($extension, $show_brokers, $new->brokers);
	switch_idem_relay($old, $new);
	resume_ok($change);
	is($_->value('SELECT used = available FROM idem.topic_partitions'), 't', "$change: all partitions are used")
	  for @producers;
	return $old->kill9;
}

sub move_without_mirror
{
	my $new = Idem::Kafka->new;

	pause_and_drain();
	$new->create_topic($topic, 4);
	return switch_to($new, 'a move without a mirror');
}

sub last_records
{
	my ($cluster) = @_;
	my $said = run_printed($show_last_records, $cluster->brokers);

	return join "\n", sort split /\n/, $said;
}

sub move_with_mirror
{
	my $new = Idem::Kafka->new;
	my ($jars) = run_command([ 'bash', '-c', '. test/lib.sh && mirror_jars' ]);
	my ($policy) = slurp_file('docs/changing-kafka.md') =~ /`(\w+Policy)`/;
	my @kinds = ('', qw(checkpoints.topic. offset-syncs.topic. offset.storage. status.storage. config.storage.));

	append_to_file("$folder/mirror.properties", <<"END" . join '', map { "${_}replication.factor=1\n" } @kinds);
clusters=old,new
old.bootstrap.servers=@{[ $kafka->brokers ]}
new.bootstrap.servers=@{[ $new->brokers ]}
old->new.enabled=true
topics=$topic
replication.policy.class=org.apache.kafka.connect.mirror.$policy
sync.group.offsets.enabled=true
sync.group.offsets.interval.seconds=1
emit.checkpoints.interval.seconds=1
emit.heartbeats.enabled=false
sync.topic.acls.enabled=false
new.plugin.discovery=service_load
END
	my $mirror = start('mirror', @java, '-cp', "$jars/*", 'org.apache.kafka.connect.mirror.MirrorMaker',
		"$folder/mirror.properties");
	wait_until('the mirror is copying', sub { return last_records($new) });
	pause_and_drain();
	wait_until('the mirror has everything', sub {
		my $seen = last_records($new);

		return ($seen ne '' && $seen eq last_records($kafka), $seen);
	});
	stop($mirror);
	return switch_to($new, 'a move with MirrorMaker 2');
}
