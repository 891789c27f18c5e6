# The steps of docs/changing-consumers.md, with a real broker, the relay and the Python package's own loop.  Those of
# docs/recovery.md and docs/upgrade-notes.md are here for a database that only consumes, and is restored from a dump.
#
# needs: kafka psycopg audit
# forms: extension

use strict;
use warnings FATAL => 'all';

use File::Basename qw(dirname);
use IPC::Run ();
use JSON::PP ();
use PostgreSQL::Test::Utils;
use Test::More;

use Idem::Cluster;
use Idem::Kafka;
use Idem::Readme;
use Idem::Wait;

my $topic = 'shop.orders';
my $kafka = Idem::Kafka->new;
my $brokers = $kafka->brokers;
$kafka->create_topic($topic, 2);
my $node = Idem::Cluster->start_new('main', kafka => $kafka, conf => "fsync = off\nidem.source = '/shop'\n");
$node->value($_) foreach 'CREATE DATABASE wallet', 'CREATE ROLE shop_consumer LOGIN', 'CREATE ROLE operator LOGIN';
$node->install('wallet');
$node->value(q{SELECT idem.grant_rights('operator', 'operator')}, $_) foreach qw(postgres wallet);
$node->value((blocks('A consumer in Python', 'sql'))[0] . <<'END', 'wallet');
CREATE TABLE effect (n integer GENERATED ALWAYS AS IDENTITY, key text, type text);
CREATE TABLE bug (key text);
GRANT ALL ON effect, bug, points TO shop_consumer, operator;
SELECT idem.grant_rights('application', 'shop_consumer');
END

my $program = <<'END' . (blocks('Change the ids', 'python'))[0] . <<'END';
import json, sys
import idem, psycopg

def effect(db, message):
    key, event_type = message.key.decode(), message.header('ce_type').decode()
    if message.value == b'wrong' or db.execute('SELECT FROM bug WHERE key = %s', [key]).rowcount:
        raise ValueError('bug')
    db.execute('INSERT INTO effect (key, type) VALUES (%s, %s)', [key, event_type])
    if key == 'restored':
        db.execute("SELECT idem_schedule('receipts', %s, 'mail')", [event_type])
    if key == 'rebuilt' and not version.get('without_emits'):
        idem.emit(db, 'receipts', key, 'receipt-issued', {})
END
database, brokers, version = sys.argv[1], sys.argv[2], json.loads(sys.argv[3])
options = version['options'] | ({'event_id': event_id} if version.get('ids') else {})
effects = dict.fromkeys(version['types'], effect)
inbox = idem.Inbox(version['name'], lambda: psycopg.connect(database), effects, **options)
inbox.consume({'bootstrap.servers': brokers, 'group.id': version['group'], 'heartbeat.interval.ms': 200}, ['shop.orders'])
END

# What is deployed.  Groups outlive a test, so their names are this run's own.
my %version = (name => 'wallet', group => "wallet-$$", types => ['order-paid'], options => {});
my ($open_letters) = blocks('Turn `ordered` off or on', 'sql');
my $log = "$PostgreSQL::Test::Utils::log_path/changing_consumers_members.log";

add_a_type();
switch_ordered();
apply_by_hand();
send_a_corrected_copy();
recover_from_a_restore();
resume_after_a_move();
share_an_id();
change_the_ids();
rebuild();
done_testing;

sub start
{
	return IPC::Run::start(
		[ qw(setpriv --pdeathsig KILL env PYTHONPATH=clients/python python3 -c), $program,
			$node->connstr('wallet') . ' user=shop_consumer', $brokers, JSON::PP::encode_json(\%version) ],
		'<', \undef, '>>', $log, '2>&1');
}

sub stop
{
	my ($member) = @_;

	$member->signal('TERM');
	$member->finish;
	return;
}

sub emit { my ($key, @types) = @_; return map { $node->emit($topic, key => $key, event_type => "order-$_", payload => '{}') } @types }

# Sends a message as another producer does.
sub produce
{
	my ($source, $id, $key, $value) = @_;
	my @headers = map { ('-H', $_) } "ce_id=$id", 'ce_type=order-paid', "ce_source=$source";

	return IPC::Run::run([ qw(kcat -P -K | -X partitioner=murmur2 -b), $brokers, '-t', $topic, @headers ],
		'<', \"$key|$value\n") || die 'kcat failed';
}

sub operate { my ($sql) = @_; return $node->value("SET ROLE operator;\n$sql", 'wallet') }
sub effects { my ($key) = @_; return "SELECT string_agg(substr(type, 7), ' ' ORDER BY n) FROM effect WHERE key = '$key'" }

sub reach
{
	my ($query, $wanted, $name) = @_;

	wait_until($name, sub { my $seen = $node->value($query, 'wallet'); return ($seen eq $wanted, $seen) });
	return pass($name);
}

# Has the running consumer read everything: it applies a last event of each partition.
sub catch_up
{
	my @ids = map { emit($_, 'paid') } qw(a d);

	$node->wait_published;
	my $list = join ',', map { "'$_'" } @ids;
	$node->value("SELECT count(DISTINCT kafka_partition) FROM idem.outbox WHERE event_id IN ($list)") == 2 or die 'these keys share a partition';
	wait_until('the consumer has no lag', sub {
		return $node->value("SELECT count(*) FROM idem.inbox WHERE consumer = '$version{name}' AND event_id IN ($list)", 'wallet') == 2;
	});
	return;
}

sub rewind { return $kafka->rewind($version{group}, $topic) }

sub audit
{
	IPC::Run::run([ $ENV{IDEM_AUDIT}, '--from', $node->connstr('postgres') . ' user=operator', '--to', $node->connstr('wallet') . ' user=operator',
			'--topic', $topic, '--consumer', 'wallet', '--grace', '0s', map { ('--type', $_) } @{ $version{types} } ], '>&', \my $said);
	return ($? >> 8) . " $said";
}

# The producer ships first, and the old version still runs.
sub add_a_type
{
	my ($requeue, $discard) = blocks('Add a type', 'sql');
	my $old = start();

	emit('new-type', qw(paid refunded paid));
	emit('urgent', qw(viewed viewed paid));
	reach($open_letters, 5, 'an unexpected type holds its key');
	operate($discard);
	reach(effects('urgent'), 'paid', 'which a discard releases before the deploy');
	emit('unwanted', qw(viewed viewed paid));
	reach($open_letters, 5, 'the old version keeps the events of unexpected types, and those behind them');
	push @{ $version{types} }, 'order-refunded';
	$version{options}{ignored_types} = ['order-viewed'];
	my $new = start();
	stop($old);
	operate($requeue);
	operate($discard);
	reach($open_letters, 0, 'after the deploy, the letters are settled');
	is($node->value(effects('new-type'), 'wallet'), 'paid refunded paid', 'the new type is applied, in order');
	is($node->value(effects('unwanted'), 'wallet'), 'paid', 'and the key of the ignored type goes on');
	return stop($new);
}

# Each version leaves a letter to the steps, and a new message waits in Kafka during the change.
sub switch_ordered
{
	foreach my $next (0, 1)
	{
		my $member = start();

		operate("INSERT INTO bug VALUES ('change-$next')");
		emit("change-$next", 'paid');
		reach($open_letters, 1, 'an event has failed');
		operate(q{DELETE FROM bug; SELECT inbox_requeue('wallet')});
		reach($open_letters, 0, 'its letter is settled');
		stop($member);
		emit("change-$next", 'refunded');
		$version{options}{ordered} = \$next;
		$member = start();
		reach(effects("change-$next"), 'paid refunded', $next ? 'ordered is turned on' : 'ordered is turned off');
		stop($member);
	}
	delete $version{options}{ordered};
	return;
}

sub apply_by_hand
{
	my $member = start();

	operate(q{INSERT INTO bug VALUES ('by-hand'), ('discarded'), ('open')});
	my %id = map { $_ => (emit($_, 'paid'))[0] } qw(by-hand discarded open);
	emit('open', 'refunded');
	reach($open_letters, 4, 'three events have failed, and one is held');
	operate((blocks('Apply a dead letter by hand', 'sql'))[0] =~ s/order-8812:placed/$id{'by-hand'}/r);
	operate("SELECT inbox_discard('wallet', '$id{discarded}', reason => 'test'); DELETE FROM bug");
	stop($member);
	rewind();
	$member = start();
	catch_up();
	is($node->value('SELECT balance, (' . effects('by-hand') . ') FROM points', 'wallet'), '1|', 'a rewind does not run what was applied by hand');
	is($node->value(effects('discarded'), 'wallet'), '', 'nor what was discarded');
	reach($open_letters, 0, 'but it settles the letters that were open');
	is($node->value(effects('open'), 'wallet'), 'paid refunded', 'in order');
	return stop($member);
}

sub send_a_corrected_copy
{
	my $member = start();

	produce('/shop', 'corrected', 'corrected', 'wrong');
	emit('corrected', 'refunded');
	reach($open_letters, 2, 'a wrong message holds its key');
	produce('/shop', 'corrected', 'corrected', '{}');
	reach($open_letters, 0, 'a corrected copy settles its open letter');
	is($node->value(effects('corrected'), 'wallet'), 'paid refunded', 'and the key goes on in order');
	return stop($member);
}

sub take_a_dump
{
	my $dump = PostgreSQL::Test::Utils::tempdir() . '/wallet.dump';

	system_or_bail('pg_dump', '-Fc', '-f', $dump, $node->connstr('wallet'));
	return $dump;
}

sub restore
{
	my ($dump) = @_;

	$node->value($_) foreach 'DROP DATABASE wallet (FORCE)', 'CREATE DATABASE wallet';
	return system_or_bail('pg_restore', '-d', $node->connstr('wallet'), $dump);
}

# Kafka resets the offsets of a group only while that has no member.
sub start_in_a_copy
{
	my ($key) = @_;
	my $before = -s $log;
	my $member = start();

	wait_until('the consumer says why it waits', sub {
		my $said = slurp_file($log, $before);

		return (scalar $said =~ /wallet reads no events: this database is a copy \(restored copy\)/, $said);
	});
	rewind();
	is($node->value(effects($key), 'wallet'), '', 'a consumer in a restored dump waits outside its group');
	return $member;
}

sub recover_from_a_restore
{
	my $dump = take_a_dump();
	my $member = start();

	emit('restored', 'paid');
	reach(effects('restored'), 'paid', 'an event is applied after the dump');
	stop($member);
	emit('restored', 'refunded');
	restore($dump);
	like(audit(), qr/^1 .*missing .*order-paid +restored/s, 'the restore has lost it');
	$member = start_in_a_copy('restored');

	operate((blocks('3. Pause the relay', 'sql'))[0]);
	is(operate(q{SELECT count(*) FROM idem.paused WHERE detail LIKE 'restored%'}), 1,
		'a paused copy takes the pause too');
	catch_up();
	is($node->value(effects('restored'), 'wallet'), 'paid refunded', 'in which the rewound consumer keeps the order');
	like(audit(), qr/^0 /, 'and the audit passes');
	printed_audit_passes();
	like(operate((blocks('Calls in a copy', 'sql'))[0]), qr/^receipts\|order-paid\|mail\|/m, "the lost event's call is due again, and listed");
	operate((blocks('15. Resume', 'sql'))[0]);
	is(operate('SELECT idem_copy_reason()'), '', 'after the resume, workers may make calls');
	return stop($member);
}

sub printed_audit_passes
{
	my ($command) = blocks('11. Check that no message is missing', 'sh');
	my $types = join ' ', map { "--type $_" } @{ $version{types} };
	local $ENV{PATH} = dirname($ENV{IDEM_AUDIT}) . ":$ENV{PATH}";
	local $ENV{PAYMENTS} = $node->connstr('postgres');

	$command =~ s/dbname=shop/dbname=wallet/;
	$command =~ s/payments/$topic/;
	$command =~ s/billing/wallet --grace 0s $types/;
	return $node->command_ok([ 'sh', '-c', $command ], 'also with the command of the page');
}

sub resume_after_a_move
{
	my ($ask, $resume) = blocks('Resume an old copy', 'sql');

	is(operate($ask), '', 'the original is no copy');
	restore(take_a_dump());
	is(operate($ask), 'restored copy', 'a database that was moved and never resumed is one');
	emit('moved', 'paid');
	$node->wait_published;
	my $member = start_in_a_copy('moved');
	$node->value($resume, 'wallet');
	reach(effects('moved'), 'paid', 'after the resume, the same member goes on');
	return stop($member);
}

# /till has events of its own, and /store is another name for /shop.
sub share_an_id
{
	my $member = start();
	my $letters = q{SELECT string_agg(key || ' ' || cause, ', ' ORDER BY key) FROM idem.open_letters};

	produce('/shop', 1001, 'of-shop', '{}');
	reach(effects('of-shop'), 'paid', 'the first source has used an id');
	produce('/till', 1001, 'of-till', '{}');
	produce('/store', 1001, 'of-shop', '{}');
	reach($letters, 'of-shop ID009, of-till ID009', 'the same id of other sources makes dead letters');
	operate(q{SELECT inbox_discard(consumer, event_id, reason => 'repeat') FROM idem.open_letters WHERE key = 'of-shop';
		SELECT inbox_requeue('wallet')});
	reach(effects('of-till'), 'paid', 'a requeue applies the other event');
	stop($member);
	rewind();
	$member = start();
	catch_up();
	is(join(', ', map { $node->value($_, 'wallet') } effects('of-shop'), effects('of-till'), $letters), 'paid, paid, ',
		'and a rewind brings back neither it nor the discarded repeat');
	return stop($member);
}

# A rewind would give the events of /till and /store new ids, which the page warns of.  So the second source is another.
sub change_the_ids
{
	my $member = start();

	produce('/shop', 2002, 'first-source', '{}');
	catch_up();
	stop($member);
	$version{ids} = \1;
	produce('/shop', 2002, 'first-source', '{}');
	produce('/kiosk', 2002, 'second-source', '{}');
	$member = start();
	catch_up();
	is($node->value(effects('first-source'), 'wallet'), 'paid', 'with the new ids, a redelivery repeats nothing');
	is($node->value(effects('second-source'), 'wallet'), 'paid', 'and the same id of another source is applied');
	return stop($member);
}

sub rebuild
{
	my ($pause, $resume) = slurp_file('docs/changing-consumers.md') =~ /`(SELECT idem_(?:pause|resume).*?)`/g;
	my ($discard) = slurp_file('docs/changing-consumers.md') =~ /^ +(SELECT inbox_discard.*)/m;

	my $member = start();
	operate(q{INSERT INTO bug VALUES ('rebuilt')});
	emit('rebuilt', 'paid');
	reach($open_letters, 1, 'an effect that emits has failed');
	operate('DELETE FROM bug');
	$node->value($pause);
	operate(q{SELECT inbox_requeue('wallet')});
	reach($open_letters, 0, 'its dead letter is requeued while the complete effects run');
	stop($member);

	$node->value(qq{SELECT inbox_fail('wallet', '$topic', 0, 9999, 'bug', event_id => 'old', max_attempts => 1)}, 'wallet');
	is(operate($open_letters), 1, 'the old name has a dead letter');
	$node->value('TRUNCATE effect', 'wallet');
	@version{qw(name group without_emits)} = ('wallet-2', "wallet-2-$$", \1);
	$member = start();
	$node->value($resume);
	catch_up();
	is(join(', ', map { $node->value(effects($_), 'wallet') } qw(restored first-source second-source)), 'paid refunded, paid, paid',
		'a new name and group apply all that the topic has');
	is($node->value(effects('discarded'), 'wallet'), 'paid', 'even what the old name had discarded');
	is($node->value('SELECT (' . effects('rebuilt') . '), count(*) FROM idem.outbox', 'wallet'), 'paid|1',
		"the dead letter's effect has its row, and has emitted once");
	operate($discard);
	is(operate($open_letters), 0, 'and the dead letter of the old name is discarded');
	return stop($member);
}
