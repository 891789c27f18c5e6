# The runbook "Recover a producer to a point in time", for a service that also consumes another's topic and its own.

use strict;
use warnings FATAL => 'all';

use IPC::Run ();
use JSON::PP qw(decode_json);
use PostgreSQL::Test::Utils;
use Test::More;

use Idem::Cluster;
use Idem::Kafka;
use Idem::Readme;
use Idem::Wait;

my $heading = 'Recover a producer to a point in time';
my $folder = PostgreSQL::Test::Utils::tempdir();
my $group = "recovery-$$";
my $kafka = Idem::Kafka->new;
$kafka->create_topics([qw(payments shop.orders receipts)], 1);
my $node = Idem::Cluster->start_new('main', kafka => $kafka,
	conf => "fsync = off\nwal_level = replica\nmax_wal_senders = 2\nwal_keep_size = 1GB\n");

my $service = <<'END';
import sys
from datetime import timedelta
import idem, psycopg

job, dsn, brokers, group = sys.argv[1:]

def connect():
    return psycopg.connect(dsn)

def send(attempt, seconds):
    print(attempt.key, flush=True)
    return 'sent'

def effect(db, message):
    key = message.key.decode()
    db.execute('INSERT INTO effect (topic, key) VALUES (%s, %s)', [message.topic, key])
    if message.topic == 'payments':
        idem.emit(db, 'receipts', key, 'receipt', {})
        idem.emit(db, 'receipts', f'once-{key}', 'receipt', {}, once_key=key)
        db.execute("SELECT idem_schedule('p', %s, 'sms', namespace => 'shop')", [key])

if job == 'work':
    idem.Call(idem.Database(connect), 'sms', namespace='shop', timeout=timedelta(minutes=10), send=send).work()
else:
    inbox = idem.Inbox('wallet', connect, effect)
    inbox.consume({'bootstrap.servers': brokers, 'group.id': group}, ['payments', 'shop.orders', 'receipts'])
END

sub operate { my ($sql) = @_; return $node->value("SET ROLE operator; $sql") }
sub open_calls { return operate(blocks('Calls in a copy', 'sql')) =~ /^p\|(.*?)\|/mg }

sub effects
{
	my ($topic) = @_;

	return $node->value("SELECT string_agg(key, ' ' ORDER BY n) FROM effect WHERE topic = '$topic'");
}

# Runs the consumer or the worker until a condition holds.  Returns the keys that the provider has got.
sub run_until
{
	my ($job, $is_done) = @_;
	my $process = IPC::Run::start([ qw(setpriv --pdeathsig KILL env PYTHONPATH=clients/python /usr/bin/python3 -B -c),
		$service, $job, $node->connstr('postgres'), $kafka->brokers, $group ], '<', '/dev/null', '>', \my $sent);

	wait_until("$job has caught up", $is_done);
	$process->signal('TERM');
	$process->finish or die "$job has failed";
	return split ' ', $sent;
}

sub work { return run_until('work', sub { return !open_calls() }) }

# Takes the last key to wait for in each topic.
sub consume_up_to
{
	my (%last) = @_;

	return run_until('consume', sub { return !grep { effects($_) !~ /$last{$_}/ } keys %last });
}

# An event of another service.
sub pay
{
	my ($key) = @_;

	return IPC::Run::run([ qw(kcat -P -t payments -b), $kafka->brokers, '-k', $key, '-H', "ce_id=$key" ], '<', \"{}\n")
	  || die 'kcat has failed';
}

sub recover_to_target
{
	my $copy = Idem::Cluster->new('recovered');

	$node->value('SELECT pg_switch_wal()');
	$node->stop_relay('postgres');
	$node->stop;
	$copy->init_from_backup($node, 'base');
	@$copy{qw(plain kafka)} = @$node{qw(plain kafka)};
	$copy->append_conf('postgresql.conf', "restore_command = 'cp @{[ $node->data_dir ]}/pg_wal/%f %p'
		recovery_target_name = target\nrecovery_target_action = promote");
	$copy->set_recovery_mode;
	$copy->start;
	wait_until('the recovery has ended', sub { return $copy->value('SELECT pg_is_in_recovery()') eq 'f' });
	return $copy;
}

sub lost_events
{
	my ($topic) = @_;
	my ($list) = blocks($heading, 'sh');
	my $since = $node->value(q{SELECT to_char(now() AT TIME ZONE 'UTC' - interval '1 h', 'YYYY-MM-DD HH24:MI"Z"')});

	$list =~ s/-d shop/-d "@{[ $node->connstr('postgres') ]} user=operator"/;
	$list =~ s/kafka1:9092/$kafka->brokers/e;
	$list =~ s/shop\.orders/$topic/g;
	$list =~ s/since='.*/since='$since'/;
	system_or_bail('env', '--chdir', $folder, 'sh', '-ec', $list);
	return join ' ', sort map { decode_json($_)->{key} } split /\n/, slurp_file("$folder/lost-$topic.json");
}

$node->value(<<'END');
CREATE ROLE operator LOGIN;
SELECT idem.grant_rights('operator', 'operator');
CREATE TABLE effect (n integer GENERATED ALWAYS AS IDENTITY, topic text, key text);
INSERT INTO idem.outbox (topic, published_at) VALUES ('shop.orders', now() - interval '2 h');
END
$node->backup('base');
my $kept = $node->emit('shop.orders', key => 'kept');
pay('before');
consume_up_to(payments => 'before', 'shop.orders' => 'kept');
$node->wait_published;
$node->while_relay_held(sub {
	$node->emit('shop.orders', key => 'pending');
	$node->value(q{SELECT pg_create_restore_point('target')});
});
$node->emit('shop.orders', key => 'lost', payload => qq({"caused_by": "$kept"}));
pay('after');
consume_up_to(receipts => 'once-after', 'shop.orders' => 'lost');
$node->wait_published;
my %received = map { $_ => 1 } work();
is(join(' ', sort keys %received), 'after before', 'two calls are made after the target');

# Steps 1 to 3
$node = recover_to_target();
pay('meanwhile');
is(effects('payments'), 'before', 'the recovery has lost an effect');
is(lost_events('receipts'), 'after once-after', 'the list has its events');
is(lost_events('shop.orders'), 'lost', 'and that of a request, but not one that was pending');
is(slurp_file("$folder/known") =~ tr/\n//, 2, 'older ids are not loaded');

# Step 5
$kafka->rewind($group, $_) for qw(payments shop.orders receipts);
consume_up_to(payments => 'meanwhile', 'shop.orders' => 'lost', receipts => 'once-after');
is(effects('payments'), 'before after meanwhile', 'after the rewind, each effect is there once, in order');

# Step 6, for only one of the two repeats
my ($delete, $resume) = slurp_file('docs/backups.md') =~ /^6\. .*?`(DELETE .*?)`.*?`(SELECT .*?)`/ms;
my $repeat = operate(q{SELECT event_id FROM idem_find_events('after')});
$node->value(($node->{plain} ? 'SET ROLE idem_owner; ' : '') . $delete =~ s/'.*'/'$repeat'/r);

# Steps 7 and 8
is(join(' ', sort { $a cmp $b } open_calls()), 'after before meanwhile', 'their calls are listed');
operate("SELECT idem_cancel('p', '$_', 'sent before the recovery')") for grep { $received{$_} } open_calls();
operate($resume);
$node->start_relay('postgres');
is(join(' ', work()), 'meanwhile', 'no call is repeated');

$node->emit('shop.orders', key => 'new');
consume_up_to(receipts => 'once-meanwhile', 'shop.orders' => 'new');
is(effects('shop.orders'), 'kept pending lost new', 'the consumer of its own topic has the lost event too');
is(effects('receipts'), 'before once-before after once-after once-after meanwhile once-meanwhile',
	'only the repeat that was not deleted is applied twice, despite its once_key');

done_testing();
