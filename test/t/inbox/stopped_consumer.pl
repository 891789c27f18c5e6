# What stops a consumer, and what must not: a message that kills it, which an operator skips as docs/troubleshooting.md
# says, and the errors of Kafka's client.
#
# needs: kafka psycopg
# forms: extension

use strict;
use warnings FATAL => 'all';

use IPC::Run ();
use PostgreSQL::Test::Utils;
use Test::More;

use Idem::Cluster;
use Idem::Kafka;
use Idem::Readme;
use Idem::Wait;

my $kafka = Idem::Kafka->new;
my $brokers = $kafka->brokers;
$kafka->create_topics([qw(shop.orders slow fenced payments.payment-authorized)]);
my $node = Idem::Cluster->start_new('main', preload => 0, extension => 0, conf => "wal_level = replica\nmax_wal_senders = 1\n");
my $database = $node->connstr('postgres');
$node->set_up('postgres', 'examples/enrollment.sql');
$node->value(<<'END');
CREATE TABLE effect (value bytea);
CREATE TABLE slow (value bytea);
CREATE TABLE fenced (value bytea);
CREATE ROLE operator LOGIN;
SELECT idem.grant_rights('operator', 'operator');
END

# The shortest session that a broker allows.  Groups outlive a test, so their names are this run's own.
my $session = q{'session.timeout.ms': 6000, 'heartbeat.interval.ms': 500};
my $impatient = "$session, 'max.poll.interval.ms': 6000";
my $group = "wallet-$$";

sub start
{
	my @arguments = @_;
	my $said = '';
	my $process = IPC::Run::start([ qw(setpriv --pdeathsig KILL env PYTHONPATH=clients/python python3), @arguments ], '<', \undef, '>&', \$said);

	return { process => $process, said => \$said };
}

# What it has said by now; and whether it still runs.
sub said { my ($program) = @_; $program->{process}->pump_nb if $program->{process}->pumpable; return ${ $program->{said} } }
sub runs { my ($program) = @_; said($program); return $program->{process}->pumpable }

# Waits for its end, and gives its wait status.
sub ended
{
	my ($program) = @_;

	wait_until('the program ends', sub { return (!runs($program), said($program)) });
	$program->{process}->finish;
	return $program->{process}->full_result(0);
}

# Waits until a consumer that has to stay alive has brought about what a query shows.
sub reach
{
	my ($program, $query, $wanted, $name) = @_;

	wait_until($name, sub { my $seen = $node->value($query); return ($seen eq $wanted || !runs($program), $seen) });
	return is($node->value($query), $wanted, $name) || diag said($program);
}

# The consumer of docs/consumers.md, with another effect and more settings.
sub readme_consumer
{
	my ($topic, $name, $effect, $settings) = @_;
	my ($program) = blocks('A consumer in Python', 'python');

	$program =~ s/db\.execute\('UPDATE points.*/$effect/ or die 'no effect';
	$program =~ s/'kafka1:9092'/'$brokers', 'group.id': '$name', $settings/ or die 'no brokers';
	$program =~ s/'dbname=wallet'/"$database"/ or die 'no database';
	$program =~ s/'shop.orders'/'$topic'/ or die 'no topic';
	return start('-c', "import os\n$program");
}

# The key is what stands before "|".
sub produce
{
	my ($topic, $id, $record, @headers) = @_;

	IPC::Run::run([ qw(kcat -P -K | -b), $brokers, '-t', $topic, map { ('-H', $_) } "ce_id=$id", 'ce_type=order-placed', @headers ], '<', \"$record\n")
	  or die 'kcat failed';
	return;
}

# Two consumers hang in their first effect until Kafka has given their partitions away, which takes as long as the next
# section.  That of docs/consumers.md commits its offsets in the background, and examples/enrollment waits for each commit.
sub pay { my ($n) = @_; return produce('payments.payment-authorized', "paid-$n", qq({"call_id": "c$n", "offering_id": "sql", "principal_id": "$n", "payment_id": "0f6c1d2e-0000-4000-8000-00000000000$n"})) }
my $locker = $node->session;
$locker->query('BEGIN; LOCK slow, enrollment.seat');
produce('slow', 'slow-1', 'first');
pay(1);
my %slow = (
	README => readme_consumer('slow', "slow-$$", q{db.execute('INSERT INTO slow VALUES (%b)', [message.value])}, $impatient),
	enrollment => start('-c', slurp_file('examples/enrollment') =~ s/('group.id':)/$impatient, $1/r =~ s/^sys\.path.*//mr,
		'--brokers', $brokers, '--group', "enrollment-$$", '--session-timeout', 6,
		'--database', "$database user=enrollment_service"));

# ---- A message that kills the consumer ----

my $insert = q{db.execute('INSERT INTO effect VALUES (%b)', [message.value])};
my $deadly = "$insert; message.value.startswith(b'deadly') and os.kill(os.getpid(), 9)";
my $effects = q{SELECT string_agg(encode(value, 'escape'), ' ' ORDER BY value) FROM effect};
my $letters = q{SELECT kafka_offset, state, encode(message_id, 'escape'), encode(key, 'escape'), encode(value, 'escape'),
	ARRAY(SELECT encode(unnest(headers), 'escape')) FROM idem.dead_letter WHERE consumer = 'wallet'};
my $letter = '0|dead|e-0|k\377|deadly\000\377|{ce_id,e-0,ce_type,order-placed,twice,1,twice,2,none,NULL}';

# The command of the page, at another offset and as a role with the rights of a consumer.
sub start_skip
{
	my ($offset, @options) = @_;
	my ($line) = map { s/\\\n//r } grep { /skip-message/ } blocks('A message that stops the consumer');
	my %ours = ('dbname=wallet' => "$database user=enrollment_service", 'kafka1:9092' => $brokers, 8812 => $offset);

	return start((map { $ours{$_} // $_ } split ' ', $line =~ s/--group wallet/--group $group/r), @options);
}

# Its exit status and what it said.
sub outcome { my ($program) = @_; return (ended($program) >> 8) . ' ' . said($program) }
sub skip_message { my @arguments = @_; return outcome(start_skip(@arguments)) }

produce('shop.orders', 'e-0', "k\xff|deadly\0\xff", qw(twice=1 twice=2 none));
produce('shop.orders', 'e-1', 'after');
is(ended(readme_consumer('shop.orders', $group, $deadly, $session)), 9, 'the first message kills the consumer');
like(skip_message(1), qr/^1 .*next message is at offset 0, not 1/s, 'another offset is refused');

# Another group, while the session of the killed consumer lasts.
my $config = PostgreSQL::Test::Utils::tempdir() . '/kafka.conf';
my @other = ('--group', "other-$$", '--consumer', 'other', '--kafka-config', $config, '--mask', 'twice', '--mask', 'card');
append_to_file($config, "# a=comment\n\nenable.auto.commit = true\n");
like(skip_message(0, @other), qr/^0 /, 'a message is skipped with a mask');
is($node->value(q{SELECT masked, value, encode(headers[6], 'escape') FROM idem.dead_letter WHERE consumer = 'other'}), 't||***', 'its letter is masked');
append_to_file($config, "security.protocol = misspelt\n");
like(skip_message(1, @other), qr/^1 .*security\.protocol/s, "the settings of the file reach Kafka's client");
foreach my $case (
	[ 'a colon', "security.protocol: misspelt\n", qr/"misspelt" for .*"security\.protocol"/ ],
	[ 'UTF-8 from Windows', "\xef\xbb\xbf# Z\xc3\xbcrich\r\nsecurity.protocol=misspelt\r\n", qr/"misspelt" for .*"security\.protocol"/ ],
	[ 'a code page', "# Z\xfcrich\nsasl.password=s\xfcss\n", qr/kafka.conf: save the file as UTF-8$/ ],
	[ 'UTF-16', "sasl.password=secret\n" =~ s/(.)/$1\0/gsr, qr/line 1: save the file as UTF-8$/ ],
	[ 'a line without a name', "security.protocol=misspelt\nsecret\n", qr/line 2: ignored.*"misspelt"/s ],
	[ 'a login and no protocol', "sasl.password=secret\n", qr/set security\.protocol/ ],
	[ 'a section', "[shop]\nsecurity.protocol=misspelt\n", qr/line 1: ignored.*"misspelt"/s ])
{
	my ($name, $text, $error) = @$case;
	local @ENV{qw(LC_ALL PYTHONUTF8 PYTHONCOERCECLOCALE)} = ('C', 0, 0);

	unlink $config;
	append_to_file($config, $text);
	like(skip_message(1, @other), qr/^1 (?!.*(?:Traceback|secret)).*$error/s, "a file with $name");
}

# Also meanwhile: a second instance with the same static id fences the first for good.
my @twin = ('fenced', "fenced-$$", q{db.execute('INSERT INTO fenced VALUES (%b)', [message.value])}, "$session, 'group.instance.id': 'only'");
produce('fenced', 'fenced-1', 'fenced');
my $first = readme_consumer(@twin);
reach($first, 'SELECT count(*) FROM fenced', 1, 'a static member consumes');
my $twin = readme_consumer(@twin);
like(outcome($first), qr/^1 .*KafkaException.*code=_FATAL/s, 'a fatal error ends the consumer');
$twin->{process}->signal('KILL');

my $denied = wait_until('the session of the killed consumer has timed out',
	sub { my $seen = skip_message(0, '--database', "$database user=operator"); return ($seen !~ /has members/ && $seen, $seen) });
like($denied, qr/^1 .*permission denied/s, 'a letter that cannot be stored is an error');
is($node->value($letters), '', 'neither has left a letter');

# The letter is committed here, but a failover would lose it.
$node->value(q{ALTER SYSTEM SET synchronous_standby_names = 'absent'; SELECT pg_reload_conf()});
my $waiting = q{FROM pg_stat_activity WHERE wait_event = 'SyncRep' AND usename = 'enrollment_service'};
my $cancelled = start_skip(0);
reach($cancelled, "SELECT count(*) $waiting", 1, 'the offset has stayed, and the COMMIT of the letter waits for a standby');
$node->value("SELECT pg_cancel_backend(pid) $waiting");
like(outcome($cancelled), qr/^1 .*offset was not moved/s, 'a cancelled wait is an error');
$node->value('ALTER SYSTEM RESET synchronous_standby_names; SELECT pg_reload_conf()');

my $skipped = skip_message(0);
like($skipped, qr{^0 .*'e-0' from shop\.orders/0/0 is a dead letter}s, 'run again, the command skips the message');
unlike($skipped, qr/deadly/, 'and prints no payload');
like(skip_message(0), qr/^1 .*next message is at offset 1, not 0/s, 'once more, it does not skip the next one');
is($node->value($letters), $letter, 'there is one letter, with all bytes and headers');
is($node->value(q{SELECT cause FROM idem.open_letters WHERE consumer = 'wallet'}), 'Skipped', 'and a cause of its own');

# A real restart would end the sessions of the other consumers.
$node->value(qq{UPDATE idem.inbox_position SET server = 'before a restart' WHERE kafka_group = '$group'});
my $consumer = readme_consumer('shop.orders', $group, $deadly, $session);
reach($consumer, $effects, 'after', 'the consumer goes on behind the message, also after a restart of the database');

# It hangs in the effect of the next message, as a member of its group.
my $holder = $node->session;
$holder->query('BEGIN; LOCK effect IN SHARE MODE');
produce('shop.orders', 'e-2', 'busy');
like(wait_until('the offset of the last message is committed', sub { my $seen = skip_message(2); return ($seen !~ /at offset 1/ && $seen, $seen) }),
	qr/^1 .*the group has members/s, 'the message of a running consumer is refused');
is($node->value($letters), $letter, 'and does not become a letter');
$holder->quit;
reach($consumer, $effects, 'after busy', 'the consumer applies it');

my $requeue = q{SET ROLE operator; SELECT inbox_requeue('wallet', 'e-0', reason => 'fixed')};
$node->value($requeue);
is(ended($consumer), 9, 'requeued too early, the letter kills the consumer');
my ($bury) = blocks('A message that stops the consumer', 'sql');
$node->value(q{SELECT idem.grant_rights('consumer', 'operator')});
is($node->value('SET ROLE operator; ' . $bury =~ s/8812/0/r), 't', 'the statement of the page makes it dead again');
is($node->value($letters), $letter, 'with all its content');

# Letters need no partition, so the fixed consumer does not wait for the session of the killed one.
$node->value($requeue);
$consumer = readme_consumer('shop.orders', $group, $insert, $session);
reach($consumer, $effects, 'after busy deadly\000\377', 'the fixed consumer applies the requeued letter');
is($node->value(q{SELECT state FROM idem.dead_letter WHERE consumer = 'wallet'}), 'applied', 'which is settled');
$consumer->{process}->signal('KILL');

# ---- Errors of Kafka's client ----

wait_until("$_ has left its group", sub { my $seen = said($slow{$_}); return (scalar $seen =~ /MAXPOLL/, $seen) }) foreach sort keys %slow;
$locker->quit;
produce('slow', 'slow-2', 'second');
pay(2);
reach($slow{README}, 'SELECT count(*), count(DISTINCT value) FROM slow', '2|2', 'README: the consumer rejoins, and applies each event once');
reach($slow{enrollment}, 'SELECT count(*), (SELECT count(*) FROM enrollment.refund) FROM enrollment.seat', '2|0', 'enrollment: so does this one');
foreach my $name (sort keys %slow)
{
	like(said($slow{$name}), qr/KafkaError\{code=_MAX_POLL_EXCEEDED/, "$name: it has logged the error of poll");
	ok(runs($slow{$name}), "$name: and goes on");
	$slow{$name}{process}->signal('KILL');
}

done_testing();
