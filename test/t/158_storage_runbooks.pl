# The runbooks "The disk is full" and "Recover a producer to a point in time", as they are printed.

use strict;
use warnings FATAL => 'all';

use IPC::Run ();
use JSON::PP qw(decode_json);
use PostgreSQL::Test::Utils;
use Test::More;

use Idem::Cluster;
use Idem::Consumer;
use Idem::Kafka;
use Idem::Readme;
use Idem::Wait;

my $kafka = Idem::Kafka->new;
$kafka->create_topics([qw(t shop.orders)], 2);
my $node = Idem::Cluster->start_new('main', kafka => $kafka,
	conf => "fsync = off\nwal_level = replica\nmax_wal_senders = 2\nwal_keep_size = 1GB\n");
my $folder = PostgreSQL::Test::Utils::tempdir();
my ($free_yesterday) = blocks('The disk is full', 'sql');
my $free_today = $free_yesterday =~ s/:= 1;/:= 0;/r;
my $owner = $node->session;
$owner->query('SET SESSION AUTHORIZATION idem_owner') if $node->{plain};

sub days { return $node->value(q{SELECT string_agg(partition_key, ' ' ORDER BY partition_key) FROM idem.outbox}) }

sub sweep_when_read_only
{
	my ($allow_writes) = slurp_file('docs/troubleshooting.md') =~ /`(SET default_transaction_read_only.*?)`/;

	$node->value(<<'END');
INSERT INTO idem.outbox (topic, partition_key, slot, created_at, published_at)
SELECT 't', age, (idem.outbox_slot() + 64 - age) % 64, at, at
FROM generate_series(0, 2) AS age, LATERAL (SELECT now() - age * interval '24 h' - interval '2 min') AS day (at)
END
	$owner->query($node->{plain}
		? q{INSERT INTO idem.settings VALUES ('event_retention', '1min')}
		: q{SET idem.event_retention = '1min'});
	$owner->query('SET default_transaction_read_only = on');
	$owner->try('CALL idem_sweep()');
	is(days(), '0 1 2', 'a read-only sweep frees nothing');
	$owner->query("$allow_writes; CALL idem_sweep()");
	return is(days(), '0 1', 'with the remedy, it leaves only today and yesterday');
}

sub free_recent_days
{
	my $writer = $node->session;

	$owner->query(q{SET default_transaction_isolation = 'repeatable read'});
	$owner->query($free_yesterday);
	is(days(), '0', 'the listing frees yesterday');

	$writer->query(q{BEGIN; SELECT outbox_emit('t', 'open', 'e', '{}')});
	is($owner->try($free_today)->{sqlstate}, '55P03', 'it does not wait long for an open writer');
	$owner->send($free_today =~ s/'2s'/'1h'/r);
	$node->wait_blocked($owner, 'it waits for that writer');
	$writer->query('COMMIT');
	$writer->quit;
	return like($owner->answer->{error}, qr/has 1 unpublished/, 'and sees the event which commits meanwhile');
}

sub free_published_day
{
	$node->wait_published;
	$node->while_relay_held(sub { $owner->query($free_today) });
	is($node->value(q{SELECT sum(pg_relation_size(relid)) FROM pg_partition_tree('idem.outbox')}),
		0, 'the space is back');
	$node->emit('t', key => 'after');
	$node->wait_published;
	return is(join(' ', sort map { $_->{key} } read_topic($kafka, 't')), 'after open', 'the relay goes on');
}

sub publish_when_read_only
{
	my ($allow_writes) = slurp_file('docs/troubleshooting.md') =~ /`(ALTER ROLE shop_relay SET default_trans.*?)`/;
	my $admin = $node->session;

	$node->stop_relay('postgres');
	$node->emit('t');
	$admin->query('ALTER DATABASE postgres SET default_transaction_read_only = on');
	$node->launch_relay('postgres');
	$node->{relay}{postgres}->wait_logged(qr/It is read-only/);
	$admin->query($allow_writes =~ s/shop_relay/"idem relay"/r);
	$node->wait_published;
	$admin->query('ALTER DATABASE postgres RESET ALL');
	$admin->quit;
	return is(scalar(() = read_topic($kafka, 't')), 3, 'with the remedy, idem-relay publishes on a read-only server');
}

my $worker = <<'END';
import sys
from datetime import timedelta
import idem, psycopg

def send(attempt, seconds):
    print(attempt.key, flush=True)
    return 'sent'

database = idem.Database(lambda: psycopg.connect(sys.argv[1]))
idem.Call(database, 'sms', namespace='shop', timeout=timedelta(minutes=10), send=send).work()
END

# Schedules a call, and runs a worker until no call is open.  Returns the keys that the provider has got.
sub work
{
	my ($server, $key) = @_;
	my $process = IPC::Run::start([ qw(setpriv --pdeathsig KILL env PYTHONPATH=clients/python /usr/bin/python3 -B -c),
		$worker, $server->connstr('postgres') ], '<', '/dev/null', '>', \my $sent);

	$server->value("SELECT idem_schedule('p', '$key', 'sms', namespace => 'shop')");
	wait_until('all calls are made', sub { return $server->value(blocks('Calls in a copy', 'sql')) eq '' });
	$process->signal('TERM');
	$process->finish or die 'the worker has failed';
	return join ' ', sort split ' ', $sent;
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

sub recover_producer
{
	$node->value('DELETE FROM idem.settings WHERE name = $$event_retention$$') if $node->{plain};
	$node->backup('base');
	my $kept = $node->emit('shop.orders', key => 'kept');
	$node->value(q{SELECT idem_schedule('p', 'reminder', 'sms', namespace => 'shop')});
	$node->value(q{SELECT pg_create_restore_point('target')});
	$node->emit('shop.orders', key => "lost-$_", payload => qq({"caused_by": "$kept"})) for 1 .. 3;
	$node->wait_published;
	is(work($node, 'later'), 'later reminder', 'two calls are made after the target');

	my $copy = recover_to_target();
	my ($list) = blocks('Recover a producer to a point in time', 'sh');
	$list =~ s/-d shop/-d "@{[ $copy->connstr('postgres') ]}"/;
	$list =~ s/kafka1:9092/$kafka->brokers/e;
	$list =~ s/date -d '.*?'/date -d '1 hour ago'/;
	system_or_bail('env', '--chdir', $folder, 'sh', '-ec', $list);
	is(join(' ', sort map { decode_json($_)->{key} } split /\n/, slurp_file("$folder/lost.json")),
		'lost-1 lost-2 lost-3', 'the list has the events that only Kafka has');

	like($copy->value(blocks('Calls in a copy', 'sql')), qr/\Ap\|reminder\|sms\|.*\z/, 'one call is open again');
	$copy->value(q{SELECT idem_cancel('p', 'reminder', 'sent before the recovery'); SELECT idem_resume()});
	$copy->start_relay('postgres');
	is(work($copy, 'new'), 'new', 'after the steps, it is not repeated');
	my $new = $copy->emit('shop.orders');
	$copy->wait_published;
	return ok(scalar(grep { $_ eq $new } event_ids(read_topic($kafka, 'shop.orders'))), 'and the relay publishes');
}

$node->while_relay_held(sub { sweep_when_read_only(); free_recent_days() });
free_published_day();
publish_when_read_only() if $node->{plain};
$owner->quit;
recover_producer();

done_testing();
