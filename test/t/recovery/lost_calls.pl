# examples/lost-calls and examples/check-calls, after a restore of a service whose effects depend on its calls:
# test/support/consumers/hotel.py, with one consumer in TypeScript.  A stay's name says what becomes of its deposit.
#
# needs: kafka psycopg typescript
# forms: extension
# release: extension:long plain:long

use strict;
use warnings FATAL => 'all';

use Cwd qw(getcwd);
use Encode qw(encode);
use IPC::Run ();
use PostgreSQL::Test::Utils;
use Symbol qw(gensym);
use Test::More;

use Idem::Cluster;
use Idem::Kafka;
use Idem::LostCalls;
use Idem::Recovery qw($folder operate_on step command_of shell sql restore);
use Idem::Wait;

my $consumers = getcwd() . '/test/support/consumers';
my @topics = qw(cancel needs-row node);
my $tips = $ENV{IDEM_LONG} ? 20_000 : 100;
local $ENV{PYTHONPATH} = getcwd() . "/clients/python:$consumers";

my $kafka = Idem::Kafka->new;
$kafka->create_topics(\@topics, 1);
my $original = Idem::Cluster->start_new('original', conf => "fsync = off\nwal_level = replica\nmax_wal_senders = 2\n");
$original->{kafka} = $kafka;
my $node = operate_on($original);
my ($check) = step(12, 'sh');
my @messages;

sub count { my ($rows) = @_; return $node->value("SELECT count(*) FROM $rows") }
sub sorted { my (@words) = @_; return join ' ', sort @words }
sub column { my ($query) = @_; return sorted(split /\n/, $node->value($query)) }
sub sent { return slurp_file("$folder/export.csv") =~ /,(\w+:.*)/g }

sub reach
{
	my ($rows, $count) = @_;

	return wait_until("$count of $rows", sub { my $seen = count($rows); return ($seen == $count, $seen) });
}

# Produces messages of the form TOPIC/STAY:KIND.  The deposit of a stay that begins with "late" is due in ten hours.
sub produce
{
	my (@new) = @_;

	push @messages, @new;
	return system_or_bail('python3', '-c', <<~'END', $kafka->brokers, @new);
		import json, re, sys, uuid, confluent_kafka
		producer = confluent_kafka.Producer({'bootstrap.servers': sys.argv[1], 'enable.idempotence': True})
		for topic, stay, kind in (re.split('[/:]', message) for message in sys.argv[2:]):
		    value = json.dumps({'kind': kind, 'hours': 10 * stay.startswith('late')})
		    producer.produce(topic, value, stay, headers={'ce_id': str(uuid.uuid4()), 'ce_type': kind})
		producer.flush()
		END
}

sub effects { return scalar grep { !/broken/ } @messages }

# A new group reads from the beginning, as a rewound one does.
sub start_consumers
{
	my ($group) = @_;
	my %program = (node => "node $consumers/hotel.cjs");

	# The test may read a log before the consumer's shell has created it.
	append_to_file("$folder/$group-$_.log", '') for @topics;
	return map {
		my $command = 'exec ' . ($program{$_} // "python3 $consumers/hotel.py") . " $_ kafka1:9092 $group-$_-$$";
		IPC::Run::start(command_of("$command >>$group-$_.log 2>&1"), '<', '/dev/null');
	} @topics;
}

sub stop
{
	my (@processes) = @_;

	$_->signal('TERM') for @processes;
	$_->finish or die 'a consumer has failed' for @processes;
	return;
}

sub make_due_calls
{
	my $worker = IPC::Run::start(command_of("exec python3 $consumers/hotel.py work"), '<pipe', \*INPUT);

	reach(q{idem.idempotency WHERE state = 'IN_PROGRESS' AND (NOT yielded OR lease_expires_at <= now())}, 0);
	close INPUT;
	return $worker->finish || die 'the worker has failed';
}

# Starts the workers, which have to find the pause.  Returns what stops them.
sub start_paused_workers
{
	my $log = 'work.log';
	my $input = gensym();
	my $reason = $node->{plain} ? 'restored copy' : 'recovered copy';

	append_to_file("$folder/$log", '');
	my $workers = IPC::Run::start(command_of("exec python3 $consumers/hotel.py work 2>>$log"), '<pipe', $input);
	ok(wait_until('the workers see the pause', sub {
		return scalar slurp_file("$folder/$log") =~ /deposit makes no call: this database is a copy \($reason\)/;
	}), "$log names the pause");
	return sub { close $input; return $workers->finish || die 'the workers have failed' };
}

sub change_deposits
{
	my ($stays, $changes) = @_;

	return $node->value(
		"UPDATE idem.idempotency SET $changes WHERE operation = 'deposit' AND idempotency_key ~ '$stays'");
}

sub due_times
{
	return column(q{SELECT md5(string_agg(idempotency_key || lease_expires_at, '' ORDER BY idempotency_key))
		FROM idem.idempotency WHERE idempotency_key = 'late-kept' OR operation = 'tip' AND idempotency_key !~ '0$'});
}

sub cancel { my ($stay) = @_; return $node->try("SELECT idem_unschedule('deposit', '$stay', 'deposit')") }

# ---- the original, until the backup ----

sql('CREATE TABLE books (receipt text);', 'CREATE TABLE history (n serial, stay text, kind text)');
append_to_file("$folder/export.csv", "call_key,cents,receipt\n");
append_to_file("$folder/reconcile.py", (step(9, 'python'))[0] =~ s/from billing/from hotel/r);

my @running = start_consumers('original');
produce(map { "cancel/$_:in" } qw(due late-cancelled late-outage late-kept late-made late-by-request),
	map { ("$_-got", "$_-lost") } qw(flight unknown failing expired));
produce('needs-row/row-due:in', 'node/node-due:in', 'cancel/old:broken');
reach('history', effects());
reach('idem.open_letters', 1);
sql(<<"END");
SELECT format('SELECT FROM idem_schedule(''tip'', %s, ''tip'', %L, ''10 h'', namespace => ''hotel'')',
	n, jsonb_build_object('stay', n, 'cents', 1))
FROM generate_series(1, $tips) AS n \\gexec
END
change_deposits('^(flight|unknown|failing|expired)', q{call_started_at = now() - interval '1 h', call_xid = claim_xid,
	call_deadline = now() - interval '50 min', yielded = false});
change_deposits('^failing', q{yielded = true, dedup_until = now() + interval '1 d', unknown_reason = 'HTTP 503'});
change_deposits('^expired', q{dedup_until = now() - interval '30 min'});
$node->value(q{SELECT idem_mark_unknown(principal_id, idempotency_key, attempt, 'no answer') FROM idem.idempotency
	WHERE idempotency_key ~ '^unknown'});
my $due_times = due_times();
$node->backup('base');

# ---- the work that is lost ----

append_to_file("$folder/export.csv", $node->value(q{SELECT concat_ws(',', context ->> 'call_key', context -> 'cents',
	operation || ':' || idempotency_key) FROM idem.idempotency WHERE idempotency_key ~ '(-got|0)$'}) . "\n");
$node->value(q{DELETE FROM idem.idempotency WHERE idempotency_key ~ '^(flight|unknown|failing|expired)'});
change_deposits('late-made', 'lease_expires_at = now()');
cancel('late-by-request');
produce((map { "cancel/$_:in" } qw(made made-outage late-both late-moved)), 'cancel/late-moved:moved',
	(map { "needs-row/$_:in" } qw(row-made row-outage)), (map { "node/$_:in" } qw(node-made late-node)));
reach('history', effects());
make_due_calls();
produce((map { "cancel/$_:out" } qw(due made late-cancelled late-both)),
	(map { "node/$_:out" } qw(node-due node-made late-node)),
	(map { ("needs-row/$_:out", "needs-row/$_:cleaned") } qw(row-due row-made)));
reach('history', effects());
make_due_calls();
stop(@running);
$node->stop;
my @made = sent();

produce((map { "cancel/$_" } qw(made-outage:out late-outage:out brief:in brief:out new:in new:broken)),
	'needs-row/row-outage:out', 'needs-row/row-outage:cleaned');

# ---- what the script refuses ----

$node = operate_on(restore($original, 'restored', ''));
like(Idem::LostCalls->start->finish, qr/^1 .*not paused/, 'the script insists on a pause');
sql(q{SELECT idem_pause(reason => 'recovery')});
my ($remedy) = Idem::LostCalls->start->finish =~ /^1 .*first run (.*)/;
is("$remedy;\n", (step(3, 'sql'))[0], 'and on its reason, for which it prints the command');
is($node->value(q{BEGIN; SELECT idem_unschedule('deposit', 'due', 'deposit'); ROLLBACK}), 'cancelled',
	'another reason does not change idem_unschedule');
is($node->value('SELECT idem_copy_reason()'), $node->{plain} ? '' : 'recovered copy', 'nor the reason for work');
sql($remedy);
is(cancel('due')->{sqlstate}, '55P03', 'but this one makes it wait');
is(cancel('unknown-lost')->{output}, 'too_late', 'unless the call was UNKNOWN in the backup');

my $set_version = $node->{plain}
  ? q{CREATE OR REPLACE FUNCTION idem.plain_version() RETURNS text LANGUAGE SQL AS $$ SELECT '%s' $$}
  : q{UPDATE pg_extension SET extversion = '%s' WHERE extname = 'idem'};
my $own_version = $node->value(
	$node->{plain} ? 'SELECT idem.plain_version()' : q{SELECT extversion FROM pg_extension WHERE extname = 'idem'});
for my $version (qw(0.9.0 0.15.0))
{
	$node->value(sprintf $set_version, $version);
	like(Idem::LostCalls->start->finish, qr/^1 .*idem \Q$version\E.*update/, "it refuses the SQL of $version");
}
$node->value(sprintf $set_version, $own_version);
is(count(q{idem.idempotency WHERE state = 'UNKNOWN'}), 2, 'so far, it has changed nothing');

my $unsettled = shell($check);
like($unsettled, qr/^1 .* $_\n/s, "the check lists a call that $_") for 'is IN_PROGRESS', 'is UNKNOWN', 'has no record';

# ---- the consumers catch up ----

my $stop_workers = start_paused_workers();
change_deposits('(flight|unknown)-got', q{call_deadline = now() + interval '1 h'});
rename "$folder/export.csv", "$folder/away.csv" or die "rename: $!";
like(Idem::LostCalls->start->finish, qr/^1 .*FileNotFoundError.*stay UNKNOWN/s, 'the script stops if ask fails');
append_to_file("$folder/export.csv", '');
like(Idem::LostCalls->start->finish, qr/^1 .*export.csv has no call.*stay UNKNOWN/s, 'or if the export is empty');
rename "$folder/away.csv", "$folder/export.csv" or die "rename: $!";
{
	local $ENV{HOTEL_NAMESPACE} = 'staging';
	like(Idem::LostCalls->start->finish, qr/^1 .*not of the namespace 'staging'.*stay UNKNOWN/s,
		'or if the program has another namespace');
}
is(count(q{idem.resolution WHERE verdict = 'requeued'}), 0, 'and makes no call due');

@running = start_consumers('rewound');
for my $topic (qw(cancel node))
{
	ok(wait_until('the wait', sub { return scalar slurp_file("$folder/rewound-$topic.log") =~ /55P03.*trying again/ }),
		"without the script, the consumer of $topic waits in cancel");
}
reach(q{idem.open_letters WHERE consumer = 'needs-row'}, 6);
is(count(q{idem.open_letters WHERE consumer <> 'needs-row'}), 1, 'and makes no dead letter of that');
$node->value(q{INSERT INTO idem.dead_letter (consumer, event_id, state, topic, kafka_partition, kafka_offset, error,
	attempts, masked, maybe_applied) VALUES ('other', idem_uuid7(), 'dead', 't', 0, 0, 'ID006: old', 1, false, true)});

my $script = Idem::LostCalls->start;
# The script prints nothing while it asks about the tips, so the table has to show its progress.
reach(q{books WHERE receipt ~ '^tip'}, $tips / 10);
$script->wait_for(qr/in flight: 2,/);
like($script->interrupt, qr/^1 .*run this again\n/s, 'a call that may be in flight is not asked about');

$script = Idem::LostCalls->start;
$script->wait_for(qr/in flight: 2,/);
change_deposits('flight-got', q{call_deadline = now() - interval '50 min'});
reach('history', effects());
reach(q{idem.resolution WHERE verdict = 'requeued' AND idempotency_key IN ('new', 'row-outage')}, 2);
reach('books', @made - 1);
$script->wait_for(qr/in flight: 1, .*: 0\n\z/);
change_deposits('unknown-got', q{call_deadline = now() - interval '50 min'});
reach('books', scalar @made);
$script->wait_for(qr/idle\n\z/);
stop(@running);
$stop_workers->();
is(scalar(grep { /cancel of deposit .* "restored from a backup"/ } split /\n/, slurp_file("$folder/rewound-$_.log")), 1,
	"the consumer of $_ has logged once why it waits")
  for qw(cancel node);

my ($totals) = $script->interrupt =~ /\A0 .*operation\n(.*)/s;
is($totals =~ s/^ +| +(?= )//mgr, sprintf(<<'END', $tips / 10, $tips * 0.9), 'the totals say what is left');
14 5 2 0 deposit
6 2 0 0 refund
%d %d 0 0 tip
dead letters left: 1 of cancel (ValueError): from before the pause
dead letters left: 1 of cancel (ValueError): still failing
dead letters left: 1 of other (ID006): its effect may be in the backup
END
is(sorted(sent()), sorted(@made), 'nothing was sent, although the workers ran');
is(column('TABLE books'), sorted(@made), 'the books have each call that was made, and unknown has not run');
is(due_times(), $due_times, 'the other calls have kept their due times');
is(column(q{SELECT string_agg(kind, ',' ORDER BY n) FROM history WHERE stay ~ '^row' GROUP BY stay}),
	sorted(('in,out,cleaned') x 3), 'the messages that waited for a row were applied in order');

# ---- the check against the export ----

my $export = slurp_file("$folder/export.csv");
my ($first_call) = $export =~ /\n(.*\n)/;
my $passes = qr/^0 calls in the export: ${\scalar @made}, listed: 0$/;
my $utf_16 = encode('UTF-16', $export =~ s/([^,\n]+)/"$1"/gr =~ tr/,/\t/r);
my $late_header = $first_call . $export =~ s/\Q$first_call//r;
my $saves = 0;
for my $case (
	[ 'as it is' => $export, $passes ],
	[ 'with a BOM, semicolons and blank lines' => "\xEF\xBB\xBF" . "$export;;\n\n" =~ tr/,/;/r =~ s/\n/\r\n/gr,
		$passes ],
	[ 'in UTF-16' => $utf_16, qr/^1 .*"CSV UTF-8".*--encoding/ ],
	[ 'in UTF-16, with tabs, quotes and --encoding' => $utf_16, $passes, '--encoding utf-16' ],
	[ 'with a title' => "Calls of March 2027,,\n\n$export", $passes ],
	[ 'with a call above its header' => $late_header, qr/^1 .*line 1: .*above the header/ ],
	[ "with a context's field above its header" => "Anna\n$export", qr/^1 .*above the header/, '--context tip guest' ],
	[ 'with a call twice' => $export . $first_call, qr/^1 line \d+: .* is there again\n.*listed: 1$/ ],
	[ 'empty' => '', qr/^1 .*found no header/ ],
	[ 'with only its header' => $export =~ s/\n\K.*//sr, qr/^1 .*has no call/ ],
	[ 'with another heading' => $export =~ s/call_key/id/r, qr/^1 .*found no header with call_key/ ],
	[ 'with a broken line' => qq{$export"cut}, qr/^1 .*line \d+: a quote/ ])
{
	my ($what, $content, $expected, @options) = @$case;
	my $file = 'saved-' . ++$saves . '.csv';

	append_to_file("$folder/$file", $content);
	like(shell($check =~ s/export\.csv/$file @options/r), $expected, "the check of an export $what");
}
like(shell($check =~ s/export\.csv/absent.csv/r), qr/^1 .*No such file/, 'and of one that is missing');

# ---- the resume ----

my ($list, $cancel) = step(12, 'sql');
like(sql($list), qr/^deposit\|late-by-request\|/m, 'a call that a lost request had cancelled is listed');
sql($cancel =~ s/cashback/deposit/gr =~ s/payment-4711/late-by-request/r =~ s/\n.*//sr);
$script = Idem::LostCalls->start;
$script->wait_for(qr/dead letters: 1\n/);
sql((step(15, 'sql'))[0]);
like($script->finish, qr/^1 .*not paused/s, 'a script that was left running ends with the pause');

change_deposits('^late-(?!kept)', 'lease_expires_at = now()');
make_due_calls();
my @expected = (@made, (map { "deposit:$_" } qw(flight-lost failing-lost new)),
	map { "refund:$_" } qw(made-outage row-outage));
is(sorted(sent()), sorted(@expected), 'only the calls that the original has not made are sent, each once');
is(column('TABLE books'), sorted(@expected), 'and booked');
is(column(q{SELECT idempotency_key FROM idem.idempotency WHERE state <> 'COMPLETED' AND operation <> 'tip'}),
	'expired-lost late-kept unknown-lost', 'none that is delayed, was UNKNOWN or is past its window');
is(cancel('late-by-request')->{output}, 'absent', 'a later effect would not refund what a request had cancelled');
is(cancel('late-kept')->{output}, 'cancelled', 'idem_unschedule no longer waits');

sql(q{SELECT count(*) FROM idem_schedule('shop', 'own', 'tip', '{"call_key": "own key"}', '1 day')});
append_to_file("$folder/own.csv", "own key\ncall_key\nkey-1\n");
like(shell($check =~ s/export\.csv/own.csv/r), qr/^1 .*line 1: .*above the header/,
	'the check of an export whose first call looks like a title');

done_testing();
