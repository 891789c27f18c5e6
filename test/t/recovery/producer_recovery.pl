# docs/recovery.md from top to bottom.  The service consumes another's topic and its own, and is restored from a base
# backup without a target, which idem can't recognize as a copy.  lost_events and lost_calls have more cases.
#
# needs: kafka psycopg
# forms: extension plain

use strict;
use warnings FATAL => 'all';

use Cwd qw(getcwd);
use IPC::Run ();
use PostgreSQL::Test::Utils;
use Test::More;

use Idem::Cluster;
use Idem::Consumer;
use Idem::Kafka;
use Idem::LostCalls;
use Idem::Readme;
use Idem::Recovery qw($folder operate_on step command_of shell succeed sql pause restore save_records);
use Idem::Wait;

append_to_file("$folder/billing.py", <<'END');
import json, sys
from datetime import timedelta
import idem, psycopg

def connect():
    return psycopg.connect()

def send(attempt, seconds):
    payment = attempt.context['payment']
    with open('export.csv', 'a') as export:
        print(attempt.call_key, payment, attempt.context['cents'], f'receipt-{payment}', sep=',', file=export)
    return f'receipt-{payment}'

def settle(db, attempt, receipt):
    payment = attempt.context['payment']
    db.execute('INSERT INTO receipt VALUES (%s, %s)', [payment, receipt])
    idem.emit(db, 'shop.invoices', attempt.context['customer'], 'cashback-paid', {'payment': payment})

def bill(db, message):
    customer, payment = message.key.decode(), message.value.decode()
    if payment == 'rejected' and job == 'consume-with-bug':
        raise ValueError('bug')
    [(invoice,)] = db.execute('INSERT INTO invoice (customer, payment) VALUES (%s, %s) RETURNING id',
                              [customer, payment])
    idem.emit(db, 'shop.invoices', customer, 'invoice-issued', {'invoice': invoice, 'payment': payment},
              once_key=payment)
    cashback.schedule(db, 'cashback', invoice, context={'customer': customer, 'payment': payment, 'cents': 50})

def book(db, message):
    event = json.loads(message.value)
    db.execute('INSERT INTO ledger VALUES (%s, %s, %s)',
               [message.header('ce_type').decode(), event['payment'], event.get('invoice')])

cashback = idem.Call(idem.Database(connect), 'cashback', namespace='shop', timeout=timedelta(minutes=10),
                     dedup_window=timedelta(days=1), send=send, settle=settle)
CALLS = {'cashback': cashback}

if __name__ == '__main__':
    job, brokers, group = sys.argv[1:]
    if job == 'work':
        cashback.work()
    else:
        effects = {'paid': bill, 'invoice-issued': book, 'cashback-paid': book}
        inbox = idem.Inbox('billing', connect, effects, ordered=job != 'consume-with-bug')
        inbox.consume({'bootstrap.servers': brokers, 'group.id': group}, ['payments', 'shop.invoices'])
END

# Events that are the same before and after the restore.
my $exact_events = <<'END';
SELECT outbox_emit('shop.orders', E'"k\\\n', 'text', to_jsonb(E'C:\\new "a", ''b''\n\\.\n\u20ac \U0001F600'::text));
SELECT outbox_emit('shop.orders', 'k', 'binary', NULL, payload_bytes => '\x00ff0a0d5c22c3a9c380eda080');
SELECT outbox_emit('shop.orders', 'k', 'tombstone', NULL);
SELECT outbox_emit('shop.orders', NULL, NULL, '{}');
SELECT outbox_emit('shop.orders', 'k', 'replaced', '{}', headers => '[["ce_type", "renamed"]]');
END

my @in_backup = qw(begun due);
my @lost = map { "lost-$_" } 1 .. 60;
my @new = qw(rejected meanwhile-1 meanwhile-2);

local $ENV{PYTHONPATH} = getcwd() . '/clients/python';
append_to_file("$folder/export.csv", "call_key,payment,cents,receipt\n");
my $group = "recovery-$$";
my $kafka = Idem::Kafka->new;
$kafka->create_topics([qw(payments shop.orders shop.invoices)], 3);
my $original = Idem::Cluster->start_new('original', kafka => $kafka,
	conf => "fsync = off\nwal_level = replica\nmax_wal_senders = 2\nidem.source = '/idem/shop'\n");

# The server that the service and the listings use.
my $node = operate_on($original);

my $point = take_backup();
my $beside = restore($original, 'beside', $node->{plain} ? '' : blocks('Take rows from a copy', 'ini'));
go_on_after_backup();
take_rows_from_copy();
restore_and_pause();
list_lost_events();
my $script = start_settling();
redo_effects();
check_calls();
delete_repeats();
resume();
recover_to_target() unless $node->{plain};
done_testing();

sub count { my ($rows) = @_; return $node->value("SELECT count(*) FROM $rows") }
sub sorted { my (@words) = @_; return join ' ', sort @words }
sub column { my ($query) = @_; return sorted(split /\n/, $node->value($query)) }

# The query sees topics, types and payloads without their apostrophes.
sub query_report
{
	my ($file, $query) = @_;

	return sql(<<~"END");
		CREATE TEMP TABLE report (verdict text, topic text, type text, lost_id uuid, lost_key text, lost_payload text,
			waiting_id uuid, waiting_key text, waiting_payload text, created_at text, kafka_offset bigint, headers text);
		\\copy report FROM $file (FORMAT csv, HEADER MATCH, ENCODING UTF8)
		UPDATE report SET topic = substr(topic, 2), type = substr(type, 2),
			lost_payload = substr(lost_payload, 2), waiting_payload = substr(waiting_payload, 2);
		$query
		END
}

# The payments whose cashback the provider has got.
sub sent { return slurp_file("$folder/export.csv") =~ /,receipt-(.*)/g }

# Runs the consumer or the worker until there are so many rows.
sub run_until
{
	my ($job, %counts) = @_;
	my $process = IPC::Run::start(command_of("exec python3 billing.py $job kafka1:9092 $group"), '<', '/dev/null');

	foreach my $rows (sort keys %counts)
	{
		wait_until("$job has written $counts{$rows} of $rows",
			sub { my $seen = count($rows); return ($seen >= $counts{$rows}, $seen) });
	}
	$process->signal('TERM');
	$process->finish or die "$job has failed";
	return;
}

# Events of another service, for twelve customers.
sub pay
{
	my (@payments) = @_;

	return system_or_bail('python3', '-c', <<~'END', $kafka->brokers, @payments);
		import sys, confluent_kafka
		producer = confluent_kafka.Producer({'bootstrap.servers': sys.argv[1], 'enable.idempotence': True})
		for n, payment in enumerate(sys.argv[2:]):
		    customer = f'customer-{n % 12}' if n % 12 else 'dana'
		    producer.produce('payments', payment, customer, n % 3, headers={'ce_id': payment, 'ce_type': 'paid'})
		producer.flush()
		END
}

sub emit
{
	my ($type, $payload, $key) = @_;

	return $node->emit('shop.orders', key => $key // 'k', event_type => $type, payload => $payload);
}

# The events of a topic as an inbox would apply them.
sub distinct_events
{
	my ($topic) = @_;
	my %seen;

	return grep { !$seen{ header($_, 'ce_id') }++ } read_topic($kafka, $topic);
}

# The backup has a due call, a begun one, a pending event, a parked one, and an expired row whose sweep is overdue.
sub take_backup
{
	sql(<<~'END');
		CREATE TABLE office (id integer PRIMARY KEY);
		INSERT INTO office VALUES (1);
		CREATE TABLE invoice (id integer GENERATED ALWAYS AS IDENTITY PRIMARY KEY, customer text, payment text,
			reference text GENERATED ALWAYS AS (upper(payment)) STORED,
			office integer DEFAULT 1 REFERENCES office DEFERRABLE INITIALLY DEFERRED);
		CREATE TABLE receipt (payment text, receipt text);
		CREATE TABLE ledger (type text, payment text, invoice integer);
		END
	$node->set('idem.kafka_brokers' => $kafka->brokers) unless $node->{plain};
	pay(@in_backup);
	run_until('consume', ledger => scalar @in_backup);
	$node->wait_published;
	$node->while_relay_held(sub {
		emit('pending', '{}');
		$node->value(<<~'END');
			UPDATE idem.idempotency SET call_started_at = now() - interval '1 h', call_xid = claim_xid,
				call_deadline = now() - interval '50 min', dedup_until = now() + interval '1 d'
			WHERE context ->> 'payment' = 'begun';
			INSERT INTO idem.outbox (topic, event_type, payload, parked_at) VALUES ('shop.orders', 'twin', '{}', now());
			INSERT INTO idem.outbox_once VALUES ('expired', gen_random_uuid(), sha256('1'), '2001-01-01');
			SELECT setval('idem.last_sweep', last_value - 86400) FROM idem.last_sweep;
			END
		$node->backup('base');
	});
	return $node->value('SELECT now()');
}

# The payment "rejected" is a dead letter here, and this consumer lets later ones overtake it.  So after the rewind, its
# new event precedes the repeats of its key.
sub go_on_after_backup
{
	pay('rejected', @lost);
	run_until('consume-with-bug', invoice => @in_backup + @lost);
	run_until('work', receipt => @in_backup + @lost);

	$node->value($exact_events);
	$node->emit('shop.orders', event_type => 'twin', payload => '{}');
	emit('order-placed', '-7', '=1+1;"2"');
	emit('nested', '{"id": 7, "lines": [{"id": 1}, {"id": 2}]}', "\e[2J");
	emit('amount', '{"id": 1, "amount": 0.10000000000000000001}');
	emit('empty', undef);
	emit($_, '{}') for qw(one-of-two two-for-one two-for-one other-key);
	$node->emit('shop.orders', event_type => 'foreign', payload => '{}', headers => '[["ce_source", "/till"]]');
	$node->wait_published;
	$node->value(q{SELECT idem_resend(event_id) FROM idem.outbox WHERE payload ->> 'payment' = 'lost-1'});
	$node->wait_published;
	cmp_ok(scalar(grep { $_->{value} =~ /"lost-1"/ } read_topic($kafka, 'shop.invoices')), '>=', 4,
		'Kafka has the events of one payment twice');
	return;
}

sub take_rows_from_copy
{
	my ($without) = blocks('Take rows from a copy', 'sh');
	my $with_triggers = $without =~ s/ *\\\n *-c 'ALTER TABLE.*'//gr;
	local @ENV{qw(COPY ORIGINAL)} = map { $_->connstr('postgres') } $beside, $original;

	sql(<<~'END');
		CREATE FUNCTION announce() RETURNS trigger LANGUAGE plpgsql
			AS $$ BEGIN PERFORM outbox_emit('triggered', NEW.id, 'inserted', '{}'); RETURN NULL; END $$;
		CREATE TRIGGER invoice_event AFTER INSERT OR UPDATE ON invoice FOR EACH ROW EXECUTE FUNCTION announce();
		END
	sql(q{ALTER TABLE invoice DISABLE TRIGGER invoice_event; UPDATE invoice SET payment = 'mistake'});
	like(succeed($without), qr/^COPY\ 1$ .* ^INSERT\ 0\ 1$/msx, 'the listing prints its rows');
	is(column(q{SELECT reference FROM invoice WHERE payment <> 'mistake'}), 'BEGUN', 'and undoes an UPDATE');
	foreach my $case ([ $without, 0 ], [ $with_triggers, 1 ])
	{
		my ($listing, $events) = @$case;

		sql('DELETE FROM invoice');
		succeed($listing);
		is(column('SELECT payment FROM invoice'), 'begun', 'a deleted row is taken from the copy');
		is(count(q{idem.outbox WHERE topic = 'triggered'}), $events, "with $events events of its trigger");
	}
	is($beside->value(q{SELECT published_at IS NULL FROM idem.outbox WHERE event_type = 'pending'}), 't',
		'the copy has not published');
	is($beside->value(q{SELECT count(*) FROM idem.outbox_once WHERE once_key = 'expired'}), 1, 'nor swept');
	is($beside->value(q{SELECT state, current_setting('idem.kafka_brokers') FROM idem.relay_status}), 'not enabled|',
		'and has neither a relay nor the brokers of ALTER SYSTEM')
	  unless $node->{plain};
	return $beside->stop;
}

# This leaves out the setting of step 2, so that the extension's relay has to pause itself.
sub restore_and_pause
{
	$original->stop_relay('postgres');
	$original->stop;
	pay(grep { /meanwhile/ } @new);
	$node = operate_on(restore($original, 'restored', ''));
	unless ($node->{plain})
	{
		$node->wait_state('paused');
		is(count(q{idem.outbox WHERE event_type = 'pending' AND published_at IS NULL})
			  . count(q{idem.outbox_once WHERE once_key = 'expired'}),
			'11', 'even without settings, the backup neither publishes nor sweeps');
	}
	is(sql(step(4, 'sql')), "shop.invoices\nshop.orders", 'the topics are listed');
	unlike(save_records($point), qr/FAILED/, 'their records are saved');
	like(shell((step(14, 'sh'))[0]), qr/^1 .*not paused.*first run/s, 'the script deletes only during the pause');
	return pause();
}

sub list_lost_events
{
	my ($list) = step(5, 'sh');

	like(succeed($list), qr{their source is /till}, 'another source is left out, and named');
	is(query_report('lost.csv', <<~'END'), "lost|invoice-issued|60\nlost|order-placed|1", 'lost events count once');
		SELECT verdict, type, count(*) FROM report
		WHERE type IN ('invoice-issued', 'order-placed', 'pending', 'foreign') GROUP BY 1, 2 ORDER BY 2
		END
	is(query_report('lost.csv', q{SELECT lost_payload FROM report WHERE type = 'binary'}),
		'\x00ff0a0d5c22c3a9c380eda080', 'a binary payload is shown in hex');
	is(query_report('lost.csv', q{SELECT lost_key FROM report WHERE type = 'nested'}),
		q{'\x1b5b324a}, 'and so is a key that would control a terminal');
	like(slurp_file("$folder/lost.csv"), qr/^lost,"'shop.orders","'order-placed",[-\w]+,"'=1\+1;""2""","'-7",,,,"'20/m,
		'a formula and a number stay text in a spreadsheet');
	like(shell($list =~ s{/idem/shop}{/idem/shpo}r), qr/^1 .*check --source/s, 'a misspelt source is refused');
	succeed('head -c 100 kafka-shop.orders.json >cut.json');
	like(shell($list =~ s/kafka-\*/cut/r), qr/^1 cut.json, line 1: /, 'and so is a file that was cut off');
	return;
}

# The calls are keyed by the invoice's id, so only their context tells which of them the provider has had.
sub start_settling
{
	my ($program) = step(9, 'python');

	$program =~ s/row\['call_key'\]/row['payment']/ or die 'no call key in the export';
	$program =~ s/attempt\.call_key/attempt.context['payment']/ or die 'no call key in ask';
	append_to_file("$folder/reconcile.py", $program);
	my $started = Idem::LostCalls->start;
	$started->wait_for(qr/idle\n\z/);
	is(column('SELECT payment FROM receipt'), sorted(@in_backup), 'the calls of the backup are settled');
	return $started;
}

sub redo_effects
{
	my (undef, @printed) = grep { $_ ne '\\' } split ' ', (step(8, 'sh'))[0];
	my %ours = ('kafka1:9092' => $kafka->brokers, billing => $group);

	sql(step(6, 'sql'));
	wait_until('the group is rewound', sub {
		my $said = $kafka->run_java('org.apache.kafka.tools.consumer.group.ConsumerGroupCommand',
			(map { $ours{$_} // $_ } @printed), '--topic', 'shop.invoices');

		return (scalar $said =~ /NEW-OFFSET.*payments +0 +0/s, $said);
	});
	run_until('consume', invoice => @in_backup + @lost + @new, ledger => 2 * (@in_backup + @lost));
	is(column('SELECT payment FROM invoice'), sorted(@in_backup, @lost, @new), 'each payment has one invoice');
	is(sql(step(11, 'sql')), '', 'and none is a dead letter');
	my $waiting = $node->value(<<~'END');
		SELECT string_agg(payload ->> 'payment', ' ' ORDER BY seq) FROM idem.outbox
		WHERE published_at IS NULL AND partition_key = 'dana' AND event_type = 'invoice-issued'
		END
	is($waiting, 'rejected lost-12 lost-24 lost-36 lost-48 lost-60 meanwhile-1', 'a new event waits before repeats');
	return;
}

sub check_calls
{
	my ($check) = step(12, 'sh');
	my ($list, $cancel) = step(12, 'sql');
	my ($totals) = step(12, 'text');

	wait_until('each call has been asked about', sub {
		my $seen = count(q{idem.resolution WHERE verdict = 'requeued'}) . ' ' . count('receipt');
		return ($seen eq @new . ' ' . (@in_backup + @lost), $seen);
	});
	like($script->interrupt, qr/\A0 .*\n\Q$totals\E\z/s, 'the totals of the calls are those of the page');
	is(column('SELECT receipt FROM receipt'), sorted(map { "receipt-$_" } sent()), 'each receipt is written once');
	like(shell($check), qr/^1 .*has no record.*listed: 60$/s, 'the calls that were scheduled again have new keys');
	is(succeed($check =~ s/call_key/payment --context cashback payment/r), 'calls in the export: 62, listed: 0',
		'by their context, none is missing');

	my %key_of = reverse sql($list) =~ /^cashback\|(\d+)\|.*"payment": "(.*?)"/mg;
	is(sorted(keys %key_of), sorted(@new), 'only the new calls will be sent');
	is(sql($cancel =~ s/payment-4712/$key_of{'meanwhile-2'}/r), "absent\nCOMPLETED", 'an operator cancels one again');
	return;
}

sub delete_repeats
{
	my ($pair) = step(13, 'sh');
	my ($delete, $delete_listed) = step(14, 'sh');
	my $waiting = 'idem.outbox WHERE published_at IS NULL';

	is_deeply([ succeed($pair) =~ /^(.*(?:type|invoice-issued|cashback-paid|order-placed))$/mg ],
		[ grep { !/total/ } split /\n/, (step(13, 'text'))[0] ], 'the totals are those of the page');
	is(query_report('pairs.csv', <<~'END'), scalar @lost, 'the report maps each old invoice id to the new one');
		SELECT count(*) FROM (SELECT * FROM report WHERE type = 'invoice-issued' OFFSET 0) AS pairs
		JOIN ledger ON ledger.invoice = (lost_payload::jsonb -> 'invoice')::integer
		JOIN invoice ON invoice.id = (waiting_payload::jsonb -> 'invoice')::integer AND invoice.payment = ledger.payment
		END

	$node->value($exact_events);
	$node->value(q{SELECT outbox_emit('shop.orders', 'k', 'empty', NULL, payload_bytes => '')});
	emit('nested', '{"id": 7, "lines": [{"id": 3}, {"id": 4}]}', 'new-key');
	emit('nested', '{"id": 8, "lines": [{"id": 5}, {"id": 6}]}', 'newer-key');
	emit('amount', '{"id": 2, "amount": 0.10000000000000000002}');
	emit('other-key', '{}', 'other');
	my @picked = map { emit($_, '{}') } qw(one-of-two two-for-one);
	emit('one-of-two', '{}');

	my $generated = join ' ', map { "--generated $_" } 'nested key', 'nested payload.lines.id', 'amount payload.id',
	  'binary payload.id', 'empty payload.id';
	s/(?=--generated)/$generated / for $pair, $delete;
	succeed($pair);
	is(query_report('pairs.csv', <<~'QUERY') . "\n", <<~'VERDICTS', 'only what matches one to one is a repeat');
		SELECT type, string_agg(verdict, ' ' ORDER BY verdict) FROM report
		WHERE topic = 'shop.orders' GROUP BY 1 ORDER BY 1
		QUERY
		amount|lost new
		binary|repeat
		empty|lost new
		nested|new repeat
		one-of-two|ambiguous ambiguous ambiguous
		order-placed|lost
		other-key|lost new
		renamed|repeat
		shop.orders|repeat
		text|repeat
		tombstone|repeat
		twin|lost
		two-for-one|ambiguous ambiguous ambiguous
		VERDICTS

	my $before = count($waiting);
	like(shell($delete), qr/^1 .*is 128, not 122/s, 'another count is refused');
	is(count($waiting), $before, 'and deletes nothing');
	like(succeed($delete =~ s/122/128/r), qr/^repeats deleted: 128$/m, 'the expected count deletes the repeats');
	append_to_file("$folder/repeats.txt", "$_\n") for @picked;
	like(succeed($delete_listed), qr/^DELETE 2$/m, 'and ambiguous ones are deleted from a list');
	return;
}

sub resume
{
	my ($resume, undef, $status) = step(15, 'sql');
	my @invoiced = (@in_backup, @lost, @new);
	my @paid_back = grep { $_ ne 'meanwhile-2' } @invoiced;

	sql($resume, q{SELECT idem_requeue(topic => 'shop.orders')});
	$node->start_relay('postgres');
	run_until('work', receipt => scalar @paid_back);
	is(sorted(sent()), sorted(@paid_back), 'each cashback is sent once, except for the cancelled one');
	is(count(q{idem.idempotency WHERE state <> 'COMPLETED'}), 0, 'and no call is left');
	$node->wait_published;
	wait_until('no event waits', sub { return scalar sql($status) =~ /^running\|0\|/ });

	run_until('consume', ledger => scalar distinct_events('shop.invoices'));
	is(column(q{SELECT payment FROM ledger WHERE type = 'invoice-issued'}), sorted(@invoiced),
		'downstream, each event of the effect is applied once');
	is(column(q{SELECT payment FROM ledger WHERE type = 'cashback-paid'}), sorted(@paid_back),
		'and each event of settle');
	is(count('ledger JOIN invoice ON id = ledger.invoice WHERE ledger.payment <> invoice.payment'), 0,
		'no id there names the invoice of another payment');
	is(sorted(map { header($_, 'ce_type') } distinct_events('shop.orders')),
		sorted(qw(binary foreign order-placed pending renamed shop.orders text tombstone),
			qw(amount empty nested one-of-two other-key twin two-for-one) x 2),
		'of the other events, all but the repeats are published');
	return;
}

# With the setting of step 2, no relay has seen that this is a copy by the time of the resume.
sub recover_to_target
{
	$node->stop;
	my $target = "recovery_target = immediate\nrecovery_target_action = promote";
	$node = operate_on(restore($original, 'targeted', (step(2, 'ini'))[0] . $target));
	is($node->value('SELECT idem_copy_reason(), state FROM idem.relay_state()'), 'recovered copy|not enabled',
		'a recovery to a target starts without a relay');
	pause();
	my $id = emit('after-target', '{}');
	sql((blocks('Calls in a copy', 'sql'))[1]);
	is(sql((blocks('Calls in a copy', 'sql'))[0]), '', 'one statement cancels all calls of a copy');
	sql(step(15, 'sql'));
	$node->wait_published;
	ok((grep { header($_, 'ce_id') eq $id } read_topic($kafka, 'shop.orders')), 'the last step makes it publish');
	is($node->value('SELECT idem_copy_reason()'), '', 'and lets workers make calls');
	return;
}
