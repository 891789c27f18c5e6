# The code of the documentation, run as it stands there: the two transactions in SQL, Python
# and Java, what operators do, and the rights.  055_one_transaction has the README's first
# example.

use strict;
use warnings FATAL => 'all';

use PostgreSQL::Test::Utils;
use Test::More;

use Idem::Cluster;
use Idem::Readme;

use constant JDBC => '/usr/share/java/postgresql.jar';

# JDBC knows no Unix sockets.  The log tells what each transaction was.
my $node = Idem::Cluster->start_new('main', preload => 0, conf => <<'END');
listen_addresses = '127.0.0.1'
idem.call_grace = 0
idem.lease = '1 h'
log_statement = 'all'
log_line_prefix = '>%v>'
END
$node->allow_set;
my $read = -s $node->logfile;
my %compiled;

# The transactions that have completed or settled a record since the last time, as SQL.
sub second_transactions
{
	my $log = slurp_file($node->logfile, $read);
	my (%statements, @order);

	$read += length $log;
	while ($log =~ /^>([\d\/]+)>(LOG|DETAIL):  (.*?)(?=^>|\z)/msg)
	{
		my ($transaction, $kind, $text) = ($1, $2, $3);

		$text =~ s/\n\t/\n/g;
		if ($kind eq 'LOG' && $text =~ s/^(?:statement|execute [^:]+): //)
		{
			push @order, $transaction unless $statements{$transaction};
			push @{ $statements{$transaction} }, $text =~ s/;?\s*\z//r;
		}
		elsif ($text =~ s/^[Pp]arameters: //)
		{
			my %given = $text =~ /\$(\d+) = ('(?:[^']|'')*'|NULL)/g;

			$statements{$transaction}[-1] =~ s/\$(\d+)/$given{$1}/g;
		}
	}
	return grep { /\bidem_(?:complete|resolve)\b/ } map { join ";\n", @{ $statements{$_} } } @order;
}

# Runs them again, as a client does that lost the acknowledgement of its COMMIT.
sub again
{
	my ($what, $role, $count) = @_;
	my $written = q{SELECT (SELECT count(*) FROM idem.outbox), (SELECT sum(amount) FROM balance)};
	my $before = $node->value($written);
	my @transactions = second_transactions();

	is(scalar @transactions, $count, "$what: $count second transactions");
	like($node->try("SET ROLE $role;\n$_")->{sqlstate}, qr/^ID00[12]$/, "$what: run again, it is refused") foreach @transactions;
	is($node->value($written), $before, "$what: and writes no event and no change of a balance");
	second_transactions();
	return;
}

$node->value('CREATE TABLE balance AS SELECT 0 AS amount');

# Events with names, one and many.
my @sql = blocks('Events that are applied once', 'sql');
is($node->value($sql[0]), 't', 'an event with a name is applied');
is($node->value($sql[1]), "order-8813:placed|t\norder-8812:placed|f\norder-8813:placed|f", 'of many, those are new that were not applied');

# Hashes of requests, plain and keyed.
my (undef, $hashes) = blocks('The hash of a request', 'sql');
is($node->value($hashes), "STARTED|t\nIN_PROGRESS|f", 'the hash of a request leaves out what changes from one retry to the next');
my ($keyed, $rotation) = blocks('Keyed hashes', 'sql');
like($node->value($keyed), qr/^\nSTARTED\|\d+$/, 'a claim with a keyed hash');
is($node->value($rotation), "\nIN_PROGRESS\nIN_PROGRESS\n", 'a key is rotated, and the request stays the same');
is($node->value('SELECT key_id FROM idem.hash_keys'), '2027-01', 'the old key is gone');

# The two transactions, in SQL.
$node->safe_psql('postgres', $_) foreach blocks('Calls to a bank', 'sql');

# Rights: what follows runs in the roles of the documentation.
$node->safe_psql('postgres', $_) foreach blocks('Rights', 'sql');
$node->safe_psql('postgres', <<'END');
GRANT SELECT, INSERT, UPDATE ON payment TO shop_app;
CREATE FUNCTION charge() RETURNS trigger LANGUAGE plpgsql SECURITY DEFINER AS $$ BEGIN UPDATE balance SET amount = amount + 1; RETURN NULL; END $$;
CREATE TRIGGER charge AFTER UPDATE ON payment FOR EACH ROW WHEN (NEW.state = 'AUTHORIZED') EXECUTE FUNCTION charge()
END
my ($two) = blocks('In SQL', 'sql');
like($node->value("SET ROLE shop_app;\n$two"), qr/^\n201\|\[\["content-type", "application\/json"\]\]\|\\x7b[0-9a-f]+\n[0-9a-f-]{36}$/, 'In SQL: completed, with an event');
is( $node->value(<<'END'), 'AUTHORIZED|COMPLETED|t', 'In SQL: payment, record and event belong together');
SELECT p.state, r.state, e.payload = jsonb_build_object('payment', p.payment_id)
FROM payment AS p JOIN idem.idempotency AS r ON r.resource_id = p.payment_id
	JOIN idem.outbox AS e ON e.partition_key = p.payment_id::text
WHERE r.principal_id = 'asha' AND r.idempotency_key = 'key-2'
END
again('In SQL', 'shop_app', 1);

# The same in two languages, each with a program around it that pays: approved,
# the same again, declined, no answer, and that once more.  What they print is
# "status replayed body", and the calls of the bank.
my %program = (Python => \&python, Java => \&java);
foreach my $language (sort keys %program)
{
	my $principal = lc $language;
	my $events = $node->value('SELECT count(*) FROM idem.outbox');
	my ($out, $err) = $program{$language}->((blocks("In $language", $principal))[0] =~ s/delay => '5 s'/delay => '0'/r, $principal);
	my @lines = split /\n/, $out;
	my @calls = split / /, (pop @lines) // '';
	my @keys = map { $node->value("SELECT idem_call_key('payments/live', '$principal', 'k-$_', idem_hash('{}'))") } 1, 2, 3, 3;

	is(scalar(() = $err =~ /no answer from the bank/g), 1, "In $language: the call without an answer is logged");
	like($lines[0], qr/^201 no \{"state": "AUTHORIZED", "payment": "[0-9a-f-]{36}"\}$/, "In $language: approved");
	is($lines[1], $lines[0] =~ s/no/yes/r, "In $language: the same bytes again, as a replay");
	like($lines[2], qr/^402 no \{"state": "DECLINED", "payment": "[0-9a-f-]{36}"\}$/, "In $language: declined");
	like($lines[3], qr/^503 no .*"code":"operation_in_progress"/, "In $language: no answer");
	like($lines[4], qr/^201 no .*"AUTHORIZED"/, "In $language: without a delay, the retry resumes at once");
	is(scalar @lines, 5, "In $language: five answers");
	is_deeply(\@calls, \@keys, "In $language: the bank was called with the call keys, twice with the last");
	is($node->value('SELECT count(*) FROM idem.outbox') - $events, 2, "In $language: an event for each that was approved");
	is($node->value("SELECT string_agg(p.state, ' ' ORDER BY idempotency_key) FROM payment AS p JOIN idem.idempotency ON payment_id = resource_id WHERE principal_id = '$principal'"),
		'AUTHORIZED DECLINED AUTHORIZED', "In $language: and the payments say so");
	again("In $language", 'shop_app', 3);

	# A lease that is over, and a bank that has forgotten the key by now.
	$node->safe_psql('postgres', <<"END");
SELECT idem_try_insert('$principal', 'k-4', idem_hash('{}'), call_timeout => '1 ms');
UPDATE idem.idempotency SET lease_expires_at = '2000-01-01' WHERE principal_id = '$principal' AND idempotency_key = 'k-4';
INSERT INTO payment SELECT resource_id, 'PENDING'
FROM idem.idempotency WHERE principal_id = '$principal' AND idempotency_key = 'k-4'
END
	($out) = $program{$language}->(blocks("In $language", $principal), $principal, 'k-4');
	like($out, qr/^202 no .*"code":"operation_uncertain".*\n$/, "In $language: the outcome is not known");
	is($node->value("SELECT p.state FROM payment AS p JOIN idem.idempotency ON payment_id = resource_id WHERE principal_id = '$principal' AND idempotency_key = 'k-4'"),
		'UNKNOWN', "In $language: and the payment is marked");
}

# Ids of other types, as ORMs have them.
my %heard = (Python => "201 1\n201 2\n", Java => "STARTED\nIN_PROGRESS\n");
foreach my $language (sort keys %program)
{
	my ($out, $err) = $program{$language}->(blocks("In $language", lc $language), 'none', 'ids');

	is($err, '', "In $language: integers and UUIDs are no error");
	like($out, qr/^$heard{$language}/, "In $language: and are the same ids as their text");
}
again('ids of other types', 'shop_app', 1);

sub python
{
	my ($block, @arguments) = @_;
	my $program = $block . <<'END';


import sys
from uuid import UUID

dsn, principal, *keys = sys.argv[1:]
calls = []


class NoResponse(Exception):
    """As libraries for HTTP have their own."""


def bank(verdict):
    def call(key, request, timeout):
        calls.append(key)
        if verdict is None:
            raise NoResponse
        return key if verdict else None
    return call


def show(key, verdict=None):
    status, headers, body = pay(dsn, principal, key, '{}', bank(verdict))
    replayed = ['idempotent-replayed', 'true'] in headers
    print(status, 'yes' if replayed else 'no', body.decode())


if keys == ['ids']:
    for claim in ((7, UUID(int=255)), ('7', '"00000000-0000-0000-0000-0000000000ff"')):
        status, headers, body = pay(dsn, *claim, '{}', bank(True))
        print(status, len(headers))
elif keys:
    for key in keys:
        show(key.rstrip('+'), key.endswith('+') or None)
else:
    show('k-1', True)
    show('k-1', True)
    show('k-2', False)
    show('k-3')
    show('k-3', True)
print(*calls)
END

	return run_command([ '/usr/bin/python3', '-c', $program, $node->connstr('postgres') . ' user=shop_app', @arguments ]);
}

sub java
{
	my ($block, @arguments) = @_;
	my $url = 'jdbc:postgresql://127.0.0.1:' . $node->port . '/postgres?user=shop_app';

	return run_command([ 'java', '-cp', "$compiled{$block}:" . JDBC, 'Main', $url, @arguments ]) if $compiled{$block};
	my $folder = PostgreSQL::Test::Utils::tempdir('java');
	append_to_file("$folder/Payments.java", $block);
	append_to_file("$folder/Main.java", <<'END');
import java.nio.charset.StandardCharsets;
import java.util.ArrayList;
import java.util.List;

public class Main {
    static List<String> calls = new ArrayList<>();
    static Boolean verdict;

    static String call(String key, String request, java.time.Duration timeout) throws Exception {
        calls.add(key);
        if (verdict == null) {
            throw new java.net.ConnectException("refused");
        }
        return verdict ? key : null;
    }

    static void show(Payments payments, String principal, String key, Boolean verdict) throws Exception {
        Main.verdict = verdict;
        Payments.Answer answer = payments.pay(principal, key, "{}");
        boolean replayed = answer.headers().contains("[\"idempotent-replayed\", \"true\"]");
        System.out.println(answer.status() + (replayed ? " yes " : " no ")
            + new String(answer.body(), StandardCharsets.UTF_8));
    }

    public static void main(String[] arguments) throws Exception {
        var source = new org.postgresql.ds.PGSimpleDataSource();
        source.setUrl(arguments[0]);
        var payments = new Payments(source, Main::call);
        if (arguments.length > 2 && arguments[2].equals("ids")) {
            try (var db = source.getConnection();
                    var claim = db.prepareStatement("SELECT outcome FROM idem_try_insert(?, ?, idem_hash('{}'))")) {
                for (Object[] ids : new Object[][] {{8, new java.util.UUID(0, 255)}, {8L, "00000000-0000-0000-0000-0000000000ff"}}) {
                    claim.setObject(1, ids[0]);
                    claim.setObject(2, ids[1]);
                    var row = claim.executeQuery();
                    row.next();
                    System.out.println(row.getString(1));
                }
            }
        } else if (arguments.length > 2) {
            for (String key : List.of(arguments).subList(2, arguments.length)) {
                show(payments, arguments[1], key.replace("+", ""), key.endsWith("+") ? true : null);
            }
        } else {
            show(payments, arguments[1], "k-1", true);
            show(payments, arguments[1], "k-1", true);
            show(payments, arguments[1], "k-2", false);
            show(payments, arguments[1], "k-3", null);
            show(payments, arguments[1], "k-3", true);
        }
        System.out.println(String.join(" ", calls));
    }
}
END
	my ($out, $err) = run_command([ 'javac', '-cp', JDBC, '-d', $folder, "$folder/Payments.java", "$folder/Main.java" ]);
	return ($out, $err) if $err;
	$compiled{$block} = $folder;
	return java($block, @arguments);
}

# What operators do.
$node->safe_psql('postgres', <<'END');
SELECT idem_try_insert('dana', 'key-9', idem_hash('{}'), 'payment', call_timeout => '1 ms', context => '{"call_key": "sent-key"}');
INSERT INTO payment SELECT resource_id, 'UNKNOWN' FROM idem.idempotency WHERE principal_id = 'dana';
SELECT idem_mark_unknown('dana', 'key-9', attempt, 'no answer') FROM idem.idempotency WHERE principal_id = 'dana';
DELETE FROM idem.idempotency WHERE idempotency_key = 'k-4';
-- what the examples claimed and left: on a slow machine its lease is over by now
DELETE FROM idem.idempotency WHERE principal_id = 'asha' AND idempotency_key IN ('key-3', 'key-4');
SELECT idem_try_insert('emil', 'key-1', idem_hash('{}'), 'payment', lease => '1 ms', context => '{"order": 7}');
UPDATE idem.idempotency SET lease_expires_at = '2000-01-01' WHERE principal_id = 'emil';
UPDATE idem.idempotency SET expires_at = '2000-01-01', response_expires_at = '2000-01-01', sweep_at = '2000-01-01' WHERE principal_id = 'python';
END
my ($list, undef, $resolve, $stale) = map { "SET ROLE shop_operator;\n$_" } blocks('Settle UNKNOWN records', 'sql'), blocks('When no client comes back', 'sql');
like($node->value($list), qr/^emil\|key-1\|IN_PROGRESS\|.*\n(?:asha\|.*\n)*dana\|key-9\|UNKNOWN\|.*\|sent-key\|no answer$/, 'unresolved: the list');
my $before = $node->value('SELECT count(*) FROM idem.outbox');
like($node->value($resolve), qr/^201\n[0-9a-f-]{36}$/, 'unresolved: settled, with an event');
is($node->value("SELECT p.state FROM payment AS p JOIN idem.idempotency ON payment_id = resource_id WHERE principal_id = 'dana'"), 'AUTHORIZED', 'unresolved: and the payment');
is($node->value('SELECT count(*) FROM idem.outbox') - $before, 1, 'unresolved: one event');
again('unresolved', 'shop_operator', 1);
is($node->value('SELECT amount FROM balance'), 7, 'one change of the balance for each payment that was authorized');
like($node->value("SELECT outcome, status, convert_from(body, 'UTF8') FROM idem_try_insert('dana', 'key-9', idem_hash('{}'))"),
	qr/^REPLAY\|201\|\{"state": "AUTHORIZED", "payment": "[0-9a-f-]{36}"\}$/, 'unresolved: the next retry gets the answer');
is($node->value('SELECT resolved_by, evidence FROM idem.resolution') =~ s/^.*?\|//r, '{"said": "charged", "phone": "support desk, 00:05"}', 'unresolved: the evidence is kept');
unlike($node->value($list), qr/UNKNOWN/, 'unresolved: nothing is left');
like($node->value($stale), qr/^emil\|key-1\|RESUMED\|t\|\d+\|[0-9a-f-]{36}\|\{"order": 7\}$/, 'what a crash left behind is claimed');

# An event that did not arrive.
my ($event, $waiting) = blocks('An event did not arrive', 'sql');
my $id = $node->value(q{SELECT event_id FROM idem.outbox ORDER BY seq LIMIT 1});
like($node->value("SET ROLE shop_operator;\n" . ($event =~ s/(?<=event_id = ')[^']+/$id/r)), qr/^\d+\|payments\.payment-authorized\|{5}$/, 'an event that did not arrive is found');
like($node->value("SET ROLE shop_operator;\n$waiting"), qr/^payments\.payment-authorized\|\d+\|.*$/, 'so is what waits');

# Retention: an operator removes what has expired.
like($node->value("SET ROLE shop_operator;\nCALL idem_sweep()"), qr/^3\|\d+\|0\|0\|0\|0$/, 'sweeping: what has expired is deleted');
is($node->value("SELECT count(*) FROM idem.idempotency WHERE principal_id = 'python'"), '0', 'sweeping: and is gone');

# The listings of docs/consumers.md.
my ($apply, $fail, $verbs, $discard, $evidence) = map { blocks($_, 'sql') } 'Apply a message', 'When a message fails', 'List, requeue and discard', 'An event that is too old';
$node->value('CREATE TABLE points AS SELECT 0 AS balance; GRANT ALL ON points TO shop_consumer');
$node->value("SET ROLE shop_consumer;\n$apply") foreach 1, 2;
is($node->value('TABLE points'), 1, 'a message that comes twice has one effect');
$node->value('TRUNCATE idem.inbox');
$node->value("SET ROLE shop_consumer;\n$fail");
like($node->value("SET ROLE shop_operator;\n$verbs$discard"), qr/\|dead\|shop.orders\|0\|8812\|no such customer\n1\n1\n1$/, 'a letter is listed, requeued and discarded');
my ($old) = $evidence =~ /'([0-9a-f-]{36})'/;
$node->value("INSERT INTO idem.inbox_forgotten (consumer, slot, first_id, last_id) VALUES ('wallet', idem.inbox_slot('$old'), '$old', '$old')");
is($node->try("SELECT inbox_apply('wallet', '$old')")->{sqlstate}, 'ID006', 'an event is too old');
$node->value($fail =~ s/order-8812:placed/$old/r);
$node->value("SET ROLE shop_operator;\n$evidence");
is($node->value("SET ROLE shop_consumer; SELECT inbox_apply('wallet', event_id) FROM inbox_take('wallet')"), 't', 'with evidence, it is applied');
my ($batch) = blocks('Apply a batch', 'sql');
$node->value('UPDATE points SET balance = 0');
$node->value("SET ROLE shop_consumer;\n$batch") foreach 1, 2;
is($node->value(q{SELECT balance, kafka_offset, maybe_applied FROM points, idem.dead_letter WHERE state = 'dead'}),
	'12|8814|f', 'of a batch that comes twice, the good messages take effect once, and the bad one is a letter');

# The bank charges and its answer is lost; then it refuses the connection; then it is back ("+").  It charges once
# for each key that it sees.  One record is resumed, one loses its first claim, and one was claimed without a call key.
foreach my $language (sort keys %program)
{
	my ($block) = blocks("In $language", lc $language);
	my $mine = "principal_id = 'twice-$language'";
	my $pay = sub {
		$node->value("UPDATE idem.idempotency SET lease_expires_at = '2000-01-01' WHERE $mine");
		my ($out) = $program{$language}->($block, "twice-$language", @_);
		return [ join(' ', $out =~ /^(\d{3}) /mg), $out =~ /^([0-9a-f -]{36,})$/m ];
	};
	my $resource = $node->value("SELECT resource_id FROM idem_try_insert('twice-$language', 'old', idem_hash('{}'), 'payment')");
	my $charges = $pay->(qw(resumed lost old))->[1];

	like($charges, qr/^\S{36} \S{36} $resource$/, "$language: three charges; a record without a call key keeps resource_id");
	is($node->value("SELECT count(*) FROM idem.idempotency WHERE $mine AND yielded AND lease_expires_at >= call_started_at + '5 s'"), 3, "$language: backs off");
	$node->value("WITH lost AS (DELETE FROM idem.idempotency WHERE $mine AND idempotency_key = 'lost' RETURNING resource_id) DELETE FROM payment WHERE payment_id IN (TABLE lost)");
	is_deeply($pay->(qw(resumed lost old)), [ '503 503 503', $charges ], "$language: a refused connection is not final");
	is_deeply($pay->(qw(resumed+ lost+ old+)), [ '201 201 201', $charges ], "$language: the bank sees no new key");
	is($node->value("SELECT string_agg(bank_ref, ' ' ORDER BY completed_at) FROM payment JOIN idem.idempotency ON payment_id = resource_id WHERE $mine"),
		$charges, "$language: each payment has its first charge");
	$block =~ s/'10 s'/'1 us'/;
	is_deeply($pay->('late+'), ['503'], "$language: nothing is sent after call_deadline");
}

# The README's call; a second one becomes UNKNOWN, and the application settles it.
my ($one, $rest) = split /^-- now call.*/m, (blocks('If you call a bank', 'sql'))[0];
is($node->value("SET ROLE shop_app;\n$one\nSELECT :'call_key' = idem_call_key('shop/live', 42, 'key-2', idem_hash('{\"amount\": 49.9}'))::text;$rest") =~ s/\|.*//r,
	"\nt\n201", 'the README calls with the call key');
$node->value($one =~ s/key-2/ask/gr);
$node->value(<<'END');
UPDATE idem.idempotency SET lease_expires_at = '2000-01-01', call_deadline = '2000-01-01', dedup_until = '2000-01-01' WHERE idempotency_key = 'ask';
INSERT INTO payment SELECT resource_id, outcome FROM idem_try_insert(42, 'ask', idem_hash('{"amount": 49.9}'))
END
second_transactions();
$node->value("SET ROLE shop_app;\n$_") foreach blocks('Ask the bank about UNKNOWN records', 'sql');
is($node->value("SELECT p.state, bank_ref, response_status FROM payment AS p JOIN idem.idempotency ON payment_id = resource_id WHERE idempotency_key = 'ask'"),
	'AUTHORIZED|ch_2|201', 'the application settles an UNKNOWN record');
again('asking the bank', 'shop_app', 1);

# docs/recipes.md
my ($webhook, $trace) = map { blocks($_, 'sql') } 'Receive a webhook', 'Propagate a trace';
$node->value('UPDATE points SET balance = 0; GRANT ALL ON points TO shop_app');
foreach my $case ([ 0, 1 ], [ 0, 1 ], [ 30, 1 ], [ 6, 2 ])
{
	my ($days, $effects) = @$case;

	$node->value('UPDATE idem.idempotency SET ' . join(', ', map { "$_ = $_ - interval '$days days'" } qw(expires_at response_expires_at sweep_at)) . " WHERE idempotency_key = 'evt_1'");
	$node->safe_psql('postgres', "CALL idem_sweep(); SET ROLE shop_app;\n$webhook");
	is($node->value('TABLE points'), $effects, "a webhook after $days more days: $effects effects");
}
my $traced = $node->value("SET ROLE shop_app;\n$trace");
my ($parent) = $trace =~ /("00-[^"]+")/;
is($node->value("SELECT headers FROM idem.outbox WHERE event_id = '$traced'"), qq([["traceparent", $parent]]), 'an event carries traceparent');

# The roles have what they need, and no more.
is( $node->value(
		q(SET ROLE shop_app;
		SELECT outcome, attempt FROM idem_try_insert('app', 'k', idem_hash('{}')) \gset
		SELECT :'outcome';
		SELECT outcome FROM idem_try_insert('app', 'k', idem_hash('{}'));
		SELECT status FROM idem_complete('app', 'k', :attempt, 200, ''::text);
		SELECT outbox_emit('t', 'k', 'e', '{}', once_key => 'o') = outbox_emit('t', 'k', 'e', '{}', once_key => 'o');
		INSERT INTO idem.outbox (topic) VALUES ('t') RETURNING 1)),
	"STARTED\nIN_PROGRESS\n200\nt\n1",
	'the application role claims, completes and emits');
is($node->value("SET ROLE shop_consumer; SELECT inbox_apply('c', gen_random_uuid())"), 't', 'the consumer role applies');
my @refused = (
	[ 'shop_app', "SELECT inbox_apply('c', idem_uuid7())", 'consume' ],
	[ 'shop_app', 'SELECT * FROM idem.idempotency', 'read records' ],
	[ 'shop_app', "SELECT idem_resolve('app', 'k', 'completed', '{}', 200, ''::text)", 'resolve' ],
	[ 'shop_consumer', 'SELECT * FROM idem.outbox', 'read events' ],
	[ 'shop_consumer', "SELECT idem_hash('{}')", 'hash' ],
	[ 'shop_operator', "SELECT idem_try_insert('app', 'k', sha256('x'))", 'claim' ],
	[ 'shop_operator', 'DELETE FROM idem.idempotency', 'delete records' ]);
is($node->try("SET ROLE $_->[0]; $_->[1]")->{sqlstate}, '42501', "$_->[0] can't $_->[2]") foreach @refused;

$node->value("SET ROLE shop_operator;\n$_") foreach blocks('Events', 'sql');
is($node->value('SELECT topic, on_failure FROM idem.topic'), 'payments.payment-authorized|skip', 'an operator configures a topic');

# docs/testing.md, whose listing creates the extension
unless ($ENV{IDEM_PLAIN})
{
	my ($template) = blocks('A template for tests', 'sql');

	$node->safe_psql('postgres', "CREATE ROLE shop_test CREATEDB;\n$template");
	$node->safe_psql('postgres', 'SET ROLE shop_test; CREATE DATABASE cloned TEMPLATE shop_template');
	$node->safe_psql('cloned', "SET ROLE shop_test; SELECT outbox_emit('t', 'k', 'e', '{}')");
	is($node->safe_psql('cloned', 'SET ROLE shop_test; SELECT topic, key FROM idem.test_events()'), 't|k', 'a clone of the template is marked for tests');
}

done_testing();
