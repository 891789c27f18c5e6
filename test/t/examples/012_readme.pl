# The code of the documentation, run as it stands there: the two transactions in SQL
# and Java, what operators do, and the rights.  067_first_steps has the README's first
# example.
#
# needs: psycopg jdbc
# forms: extension
# release: plain:long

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
	my ($what, $role, $count, $refusal) = @_;
	my $written = q{SELECT (SELECT count(*) FROM idem.outbox), (SELECT sum(amount) FROM balance)};
	my $before = $node->value($written);
	my @transactions = second_transactions();

	is(scalar @transactions, $count, "$what: $count second transactions");
	like($node->try("SET ROLE $role;\n$_")->{sqlstate}, $refusal // qr/^ID00[12]$/, "$what: run again, it is refused") foreach @transactions;
	is($node->value($written), $before, "$what: and writes no event and no change of a balance");
	second_transactions();
	return;
}

$node->value('CREATE TABLE balance AS SELECT 0 AS amount');

# Hashes of requests, plain and keyed.
my (undef, $hashes) = blocks('The hash of a request', 'sql');
is($node->value($hashes), "STARTED|t\nIN_PROGRESS|f", 'the hash of a request leaves out what changes from one retry to the next');
my ($keyed, $rotation) = blocks('Keyed hashes', 'sql');
like($node->value($keyed), qr/^\nSTARTED\|\d+$/, 'a claim with a keyed hash');
is($node->value($rotation), "\nIN_PROGRESS\nIN_PROGRESS\n", 'a key is rotated, and the request stays the same');
is($node->value('SELECT key_id FROM idem.hash_keys'), '2027-01', 'the old key is gone');

# How many of a principal's events have the id of their call.
sub events_with_call_id
{
	my ($principal) = @_;

	return $node->value(<<"END");
SELECT count(*) FROM idem.outbox JOIN idem.idempotency ON partition_key = resource_id::text
WHERE principal_id = '$principal' AND payload ->> 'call_id'
	= encode(sha256(convert_to(coalesce(context ->> 'call_key', resource_id::text), 'UTF8')), 'hex')
END
}

# The two transactions, in SQL.
my ($table, $one, $two) = blocks('A call in SQL', 'sql');
my ($recovery) = blocks('Recovery in SQL', 'sql');
$node->safe_psql('postgres', $table);

# Transaction one or recovery, and what follows it.  The bank's verdict is approved, declined or none.
sub in_sql
{
	my ($first, $verdict, $bank_ref) = @_;
	my $bank = sprintf "\\set approved %d\n\\set declined %d\n\\set bank_ref %s\n", $verdict eq 'approved', $verdict eq 'declined', $bank_ref // 'none';

	return $node->value("SET ROLE shop_app;\n$first\\if :run\n$bank$two\\endif\n");
}


# Rights: what follows runs in the roles of the documentation.
$node->safe_psql('postgres', $_) foreach blocks('Rights', 'sql');
$node->safe_psql('postgres', <<'END');
GRANT SELECT, INSERT, UPDATE ON payment TO shop_app;
CREATE FUNCTION charge() RETURNS trigger LANGUAGE plpgsql SECURITY DEFINER AS $$ BEGIN UPDATE balance SET amount = amount + 1; RETURN NULL; END $$;
CREATE TRIGGER charge AFTER UPDATE ON payment FOR EACH ROW WHEN (NEW.state = 'AUTHORIZED') EXECUTE FUNCTION charge()
END
like(in_sql($one, 'approved', 'ch_1'), qr/^\n201\|\[\["content-type", "application\/json"\]\]\|\\x7b[0-9a-f]+\n[0-9a-f-]{36}$/, 'In SQL: completed, with an event');
is( $node->value(<<'END'), 'AUTHORIZED|COMPLETED|t', 'In SQL: payment, record and event belong together');
SELECT p.state, r.state, e.payload = jsonb_build_object('payment', p.payment_id,
	'call_id', encode(sha256(convert_to(r.context ->> 'call_key', 'UTF8')), 'hex'))
FROM payment AS p JOIN idem.idempotency AS r ON r.resource_id = p.payment_id
	JOIN idem.outbox AS e ON e.partition_key = p.payment_id::text
WHERE r.principal_id = 'asha' AND r.idempotency_key = 'key-2'
END
again('In SQL', 'shop_app', 1);

# The same with JDBC, with a program around it that pays: approved,
# the same again, declined, no answer, and that once more.  What it prints is
# "status replayed body", and the calls of the bank.
my $jdbc = slurp_file('examples/jdbc/Payments.java');
{
	my $principal = 'java';
	my $events = $node->value('SELECT count(*) FROM idem.outbox');
	my ($out, $err) = java($jdbc =~ s/delay => '5 s'/delay => '0'/r, $principal);
	my @lines = split /\n/, $out;
	my @calls = split / /, (pop @lines) // '';
	my @keys = map { $node->value("SELECT idem_call_key('$ENV{IDEM_NAMESPACE}', '$principal', 'k-$_', idem_hash('{}'))") } 1, 2, 3, 3;

	is(scalar(() = $err =~ /no answer from the bank/g), 1, "In Java: the call without an answer is logged");
	like($lines[0], qr/^201 no \{"state": "AUTHORIZED", "payment": "[0-9a-f-]{36}"\}$/, "In Java: approved");
	is($lines[1], $lines[0] =~ s/no/yes/r, "In Java: the same bytes again, as a replay");
	like($lines[2], qr/^402 no \{"state": "DECLINED", "payment": "[0-9a-f-]{36}"\}$/, "In Java: declined");
	like($lines[3], qr/^503 no .*"code":"operation_in_progress"/, "In Java: no answer");
	like($lines[4], qr/^201 no .*"AUTHORIZED"/, "In Java: without a delay, the retry resumes at once");
	is(scalar @lines, 5, "In Java: five answers");
	is_deeply(\@calls, \@keys, "In Java: the bank was called with the call keys, twice with the last");
	is($node->value('SELECT count(*) FROM idem.outbox') - $events, 2, "In Java: an event for each that was approved");
	is(events_with_call_id($principal), 2, "In Java: with its call id");
	is($node->value("SELECT string_agg(p.state, ' ' ORDER BY idempotency_key) FROM payment AS p JOIN idem.idempotency ON payment_id = resource_id WHERE principal_id = '$principal'"),
		'AUTHORIZED DECLINED AUTHORIZED', "In Java: and the payments say so");
	again("In Java", 'shop_app', 3);

	# A lease that is over, and a bank that has forgotten the key by now.
	$node->safe_psql('postgres', <<"END");
SELECT idem_try_insert('$principal', 'k-4', idem_hash('{}'), call_timeout => '1 ms');
UPDATE idem.idempotency SET lease_expires_at = '2000-01-01' WHERE principal_id = '$principal' AND idempotency_key = 'k-4';
INSERT INTO payment SELECT resource_id, 'PENDING'
FROM idem.idempotency WHERE principal_id = '$principal' AND idempotency_key = 'k-4'
END
	($out) = java($jdbc, $principal, 'k-4');
	like($out, qr/^202 no .*"code":"operation_uncertain".*\n$/, "In Java: the outcome is not known");
	is($node->value("SELECT p.state FROM payment AS p JOIN idem.idempotency ON payment_id = resource_id WHERE principal_id = '$principal' AND idempotency_key = 'k-4'"),
		'UNKNOWN', "In Java: and the payment is marked");
}

# Both claims name their hash twice.
{
	my ($in_sql) = $one =~ /^(SELECT .*?) \\gset/ms;
	my ($in_java) = $jdbc =~ /CLAIM = """(.*?)"""/s;
	my @values = (q{'test'::text}, q{'java'::text}, q{'k-5'::text}, q{'{}'::bytea});
	my %claims = ('In SQL' => $in_sql =~ s/:'namespace'/'test'/r, 'In Java' => $in_java =~ s/\?/shift @values/ger);
	my $calls = q{SELECT sum(calls) FROM pg_stat_xact_user_functions WHERE funcname = 'idem_hash'};

	foreach my $name (sort keys %claims)
	{
		my $output = $node->safe_psql('postgres', "BEGIN; SET track_functions = 'all'; $claims{$name}; $calls");

		is((split /\n/, $output)[-1], 1, "$name: the claim hashes the body once");
	}
}

# Ids of other types, as ORMs have them.
{
	my ($out, $err) = java($jdbc, 'none', 'ids');

	is($err, '', 'In Java: integers and UUIDs are no error');
	like($out, qr/^STARTED\nIN_PROGRESS\n/, 'In Java: and are the same ids as their text');
}
$node->command_like([ 'python3', '-c', <<'END', $node->connstr('postgres') . ' user=shop_app' ], qr/^STARTED\nIN_PROGRESS$/, 'with psycopg too');
import sys, uuid, psycopg
with psycopg.connect(sys.argv[1], autocommit=True) as db:
    for ids in ((7, uuid.UUID(int=255)), ('7', '"00000000-0000-0000-0000-0000000000ff"')):
        print(*db.execute("SELECT outcome FROM idem_try_insert(%s, %s, idem_hash('{}'))", ids).fetchone())
END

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
UPDATE idem.idempotency SET expires_at = '2000-01-01', response_expires_at = '2000-01-01', sweep_at = '2000-01-01' WHERE principal_id = 'java';
END
my ($list, undef, $resolve) = map { "SET ROLE shop_operator;\n$_" } map { blocks($_, 'sql') } 'Settle UNKNOWN records', 'Settle a record in SQL';
like($node->value($list), qr/^emil\|key-1\|IN_PROGRESS\|.*\n(?:asha\|.*\n)*dana\|key-9\|UNKNOWN\|.*\|sent-key\|no answer$/, 'unresolved: the list');
my $before = $node->value('SELECT count(*) FROM idem.outbox');
my ($attempt) = $node->value($list) =~ /^dana\|key-9\|UNKNOWN\|(\d+)\|/m;
like(($node->psql('postgres', $resolve, on_error_stop => 0, extra_params => [qw(-v VERBOSITY=sqlstate)]))[2], qr/ERROR:  22004/, 'unresolved: evidence for another attempt is refused');
is($node->value('SELECT count(*) FROM idem.outbox'), $before, 'unresolved: and commits no event');
is($node->try($resolve =~ s/4711/$attempt/r =~ s/WHERE payment_id/WHERE false AND payment_id/r)->{sqlstate},
	'P0001', 'unresolved: a missing payment is refused');
is($node->try($resolve =~ s/4711/$attempt/r)->{error}, '', 'unresolved: settled');
is($node->value("SELECT p.state FROM payment AS p JOIN idem.idempotency ON payment_id = resource_id WHERE principal_id = 'dana'"), 'AUTHORIZED', 'unresolved: and the payment');
is($node->value('SELECT count(*) FROM idem.outbox') - $before, 1, 'unresolved: one event');
is(events_with_call_id('dana'), 1, 'unresolved: with its call id');
again('unresolved', 'shop_operator', 3, qr/^22004$/);
is($node->value('SELECT amount FROM balance'), 4, 'one change of the balance for each payment that was authorized');
like($node->value("SELECT outcome, status, convert_from(body, 'UTF8') FROM idem_try_insert('dana', 'key-9', idem_hash('{}'))"),
	qr/^REPLAY\|201\|\{"state": "AUTHORIZED", "payment": "[0-9a-f-]{36}"\}$/, 'unresolved: the next retry gets the answer');
is($node->value('SELECT resolved_by, evidence FROM idem.resolution') =~ s/^.*?\|//r, '{"said": "charged", "phone": "support desk, 00:05"}', 'unresolved: the evidence is kept');
unlike($node->value($list), qr/UNKNOWN/, 'unresolved: nothing is left');
like($node->value("SET ROLE shop_operator; SELECT principal_id, idempotency_key, outcome, run, attempt, resource_id, context FROM idem_claim_stale('payment', 10)"),
	qr/^emil\|key-1\|RESUMED\|t\|\d+\|[0-9a-f-]{36}\|\{"order": 7\}$/, 'what a crash left behind is claimed');

# Somebody has settled a payment with idem_resolve alone.
{
	my ($repair) = blocks('A completed request without an event', 'sql');
	my $payment = $node->value(q{SELECT resource_id FROM idem_try_insert('fay', 'key-1', idem_hash('{}'), 'payment')});
	my $trace = "SET ROLE shop_operator; SELECT state, topic FROM idem_trace('fay')";

	$node->value(<<"END");
INSERT INTO payment VALUES ('$payment', 'UNKNOWN');
SELECT idem_mark_unknown('fay', 'key-1', attempt) FROM idem.idempotency WHERE principal_id = 'fay';
SELECT idem_resolve('fay', 'key-1', 'completed', '{}', 201, '{}');
END
	is($node->value($trace), 'COMPLETED|', 'a completed request lacks its event');
	is($node->value("BEGIN; UPDATE idem.idempotency SET verdict = 'not_applied' WHERE principal_id = 'fay';\n${repair}ROLLBACK"), '',
		'the repair authorizes no payment that was not charged');
	$node->value("SET ROLE shop_operator;\n$repair") foreach 1, 2;
	is($node->value($trace), 'COMPLETED|payments.payment-authorized', 'the repair writes it once');
	is(events_with_call_id('fay'), 1, 'with its call id');
	is($node->value("SELECT state FROM payment WHERE payment_id = '$payment'"), 'AUTHORIZED', 'with the payment');
}

# An event that did not arrive.
my ($event, $by_key) = blocks('An event did not arrive', 'sql');
my ($waiting) = blocks('Events are late', 'sql');
my ($id, $event_key) = split /\|/, $node->value(q{SELECT event_id, partition_key FROM idem.outbox ORDER BY seq LIMIT 1});
like($node->value("SET ROLE shop_operator;\n" . ($event =~ s/[-0-9a-f]{36}/$id/r)), qr/^\|waiting\|[^|]+\|\|payments\.payment-authorized\|\|$/, 'an event that did not arrive is found');
like($node->value("SET ROLE shop_operator;\n" . ($by_key =~ s/shop\.orders/payments.payment-authorized/r =~ s/order-7/$event_key/r)), qr/^$id\|/m, 'also by its key');
like($node->value("SET ROLE shop_operator;\n$waiting"), qr/^payments\.payment-authorized\|\d+\|.*$/, 'so is what waits');

# Retention: an operator removes what has expired.
like($node->value("SET ROLE shop_operator;\nCALL idem_sweep()"), qr/^3\|\d+\|0\|0\|0\|0$/, 'sweeping: what has expired is deleted');
is($node->value("SELECT count(*) FROM idem.idempotency WHERE principal_id = 'java'"), '0', 'sweeping: and is gone');

# The consumer's listings in docs/other-languages.md and docs/consumers.md.
my ($apply, $fail, $verbs, $discard, $evidence) = map { blocks($_, 'sql') } 'Apply a message', 'Count a failed attempt', 'List, requeue and discard', 'An event that is too old';
$node->value('CREATE TABLE points AS SELECT 0 AS balance; GRANT ALL ON points TO shop_consumer');
$node->value("SET ROLE shop_consumer;\n$apply") foreach 1, 2;
is($node->value('TABLE points'), 1, 'a message that comes twice has one effect');
$node->value('TRUNCATE idem.inbox');
$node->value("SET ROLE shop_consumer;\n$fail");
like($node->value("SET ROLE shop_operator;\n$verbs$discard"), qr/\|dead\|\w+\|shop.orders\|.*no such customer\|.*\n1\n1\n1$/, 'a letter is listed, requeued and discarded');
my ($old) = $evidence =~ /'([0-9a-f-]{36})'/;
$node->value("INSERT INTO idem.inbox_forgotten (consumer, slot, first_id, last_id) VALUES ('wallet', idem.inbox_slot('$old'), '$old', '$old')");
is($node->try("SELECT inbox_apply('wallet', '$old')")->{sqlstate}, 'ID006', 'an event is too old');
$node->value($fail =~ s/order-8812:placed/$old/r);
$node->value("SET ROLE shop_operator;\n$evidence");
is($node->value("SET ROLE shop_consumer; SELECT inbox_apply('wallet', event_id) FROM inbox_take('wallet')"), 't', 'with evidence, it is applied');
$node->value(q{TRUNCATE idem.inbox, idem.dead_letter; UPDATE points SET balance = 0});
$node->value("SET ROLE shop_consumer;\n" . ($fail =~ s/'8812'/'8811'/r) . $apply);
is($node->value(q{SELECT balance, cause, event_type FROM points, idem.open_letters WHERE kafka_offset = 8811}),
	'0|held|order-placed', 'a message is held behind the dead letter of its key');
$node->value("SET ROLE shop_operator;\n$discard");
like($node->value("SET ROLE shop_consumer; BEGIN; SELECT kafka_offset FROM inbox_take('wallet');\n"
	  . ($apply =~ s/^BEGIN;//mr =~ s/'\{8811\}'/'{NULL}'/r)), qr/^8811$/, 'after a discard, it is requeued');
is($node->value('SELECT balance, (SELECT count(*) FROM idem.open_letters) FROM points'), '1|0',
	'and applied, with NULL as its key');
$node->value("SET ROLE shop_consumer;\n" . ($apply =~ s/8811/8812/gr));
is($node->value('TABLE points'), 1, 'the discarded event is skipped when it comes again');
is($node->try("SET ROLE shop_consumer;\n" . ($apply =~ s{/shop}{/till}gr))->{sqlstate}, 'ID009',
	'and the id of another source is refused');

# Dead letters of mixed causes, and a message that keeps failing.
{
	my ($count, $requeue_some, $discard_some, $undo, $requeued, $failing) = map { "SET ROLE shop_operator;\n$_" }
	  map { blocks($_, 'sql') } 'Dead letters', 'Undo a discard', 'Dead letters stay requeued', 'A consumer is behind or stopped';
	my $states = q{SELECT string_agg(state, ' ' ORDER BY kafka_offset) FROM idem.dead_letter};

	$node->value(<<'END');
TRUNCATE idem.dead_letter, idem.inbox_attempt;
SELECT inbox_fail('wallet', 'shop.orders', 0, n, error, ('mixed-' || n)::bytea, value => '\xff', max_attempts => 1)
FROM unnest('{KeyError: a,KeyError: b,ValueError: c,ValueError: d,23503: e}'::text[]) WITH ORDINALITY AS e (error, n);
SELECT inbox_requeue('wallet', 'mixed-4');
END
	like($node->value($count), qr/^wallet\|KeyError\|dead\|2\|[^|]+\|KeyError: a\|\\377$/m, 'dead letters are counted by cause');
	is($node->value($requeue_some) . $node->value($discard_some), '21', 'and chosen by it');
	is($node->value($states), 'requeued requeued discarded requeued dead', 'the discard spares one that is requeued');
	$node->value(q{SELECT inbox_fail('wallet', 'shop.orders', 0, 6, 'no', 'masked', value => '{"pin": 1}', max_attempts => 1, mask => '{pin}');
		SELECT inbox_discard('wallet', 'masked', reason => 'test orders')});
	is($node->value($undo), 1, 'it is undone, though a masked letter had the same reason');
	is($node->value($requeued), 'wallet|shop.orders||4', 'and the requeued ones are listed');
	$node->value("SELECT inbox_fail('wallet', 'shop.orders', 0, 9, 'KeyError: f', 'failing')") foreach 1, 2;
	is($node->value($failing), 'wallet|1|2', 'so is a message that holds its partition');
}

# The bank charges and its answer is lost; then it refuses the connection; then it is back ("+").  It charges once
# for each key that it sees.  One record is resumed, one loses its first claim, and one was claimed without a call key.
{
	my $block = $jdbc;
	my $mine = "principal_id = 'twice-Java'";
	my $pay = sub {
		$node->value("UPDATE idem.idempotency SET lease_expires_at = '2000-01-01' WHERE $mine");
		my ($out) = java($block, "twice-Java", @_);
		return [ join(' ', $out =~ /^(\d{3}) /mg), $out =~ /^([0-9a-f -]{36,})$/m ];
	};
	my $resource = $node->value("SELECT resource_id FROM idem_try_insert('twice-Java', 'old', idem_hash('{}'), 'payment')");
	my $charges = $pay->(qw(resumed lost old))->[1];

	like($charges, qr/^\S{36} \S{36} $resource$/, "Java: three charges; a record without a call key keeps resource_id");
	is($node->value("SELECT count(*) FROM idem.idempotency WHERE $mine AND yielded AND lease_expires_at >= call_started_at + '5 s'"), 3, "Java: backs off");
	$node->value("WITH lost AS (DELETE FROM idem.idempotency WHERE $mine AND idempotency_key = 'lost' RETURNING resource_id) DELETE FROM payment WHERE payment_id IN (TABLE lost)");
	is_deeply($pay->(qw(resumed lost old)), [ '503 503 503', $charges ], "Java: a refused connection is not final");
	is_deeply($pay->(qw(resumed+ lost+ old+)), [ '201 201 201', $charges ], "Java: the bank sees no new key");
	is($node->value("SELECT string_agg(bank_ref, ' ' ORDER BY completed_at) FROM payment JOIN idem.idempotency ON payment_id = resource_id WHERE $mine"),
		$charges, "Java: each payment has its first charge");
	$block =~ s/'10 s'/'1 us'/;
	is_deeply($pay->('late+'), ['503'], "Java: nothing is sent after call_deadline");
}

# The other branches of the listing in SQL, and recovery.
$node->value("DELETE FROM idem.idempotency WHERE state = 'IN_PROGRESS'");
is($node->value(q{SELECT DISTINCT dedup_until <= now() + '5 min' FROM idem.idempotency JOIN payment ON payment_id = resource_id WHERE dedup_until IS NOT NULL}),
	't', 'In SQL and in Java: a checkout has a window of minutes');

sub request { return $one =~ s/key-2/$_[0]/r }
sub states_of { return $node->value("SELECT r.state, p.state FROM payment AS p JOIN idem.idempotency AS r ON payment_id = resource_id WHERE idempotency_key = '$_[0]'") }

sub expire
{
	my ($key, @columns) = @_;

	return $node->value('UPDATE idem.idempotency SET ' . join(', ', map { "$_ = '2000-01-01'" } @columns) . " WHERE idempotency_key = '$key'");
}

like(in_sql(request('no'), 'declined'), qr/^\n402\|[^\n]*$/, 'In SQL: declined, without an event');
is(states_of('no'), 'COMPLETED|DECLINED', 'In SQL: and the payment says so');
is(in_sql(request('no'), 'approved'), '', 'In SQL: its retry makes no call');

my $sent = "\\echo :call_key :amount\n";
my $call = $node->value(qq{SELECT idem_call_key('$ENV{IDEM_NAMESPACE}', 'asha', 'slow', idem_hash('{"amount": 4990}'))}) . ' 4990';
like(in_sql(request('slow') . $sent, 'none'), qr/^$call\n\n503\|/, 'In SQL: a call with the call key, and no answer');
expire('slow', 'lease_expires_at');
like(in_sql(request('slow') . $sent, 'none'), qr/^$call\n\n503\|/, 'In SQL: the retry makes the same call');
expire('slow', 'lease_expires_at');
like(in_sql($recovery . $sent, 'approved', 'ch_3'), qr/^$call\n\n201\|/, 'recovery: so does it, and completes');
is(states_of('slow'), 'COMPLETED|AUTHORIZED', 'recovery: with the payment');

# Crashes after transaction one, of which nobody hears until the bank has forgotten the key.  The application settles one.
$node->value(request($_)) foreach qw(retried ask);
expire('ask', 'lease_expires_at');
$node->value("UPDATE idem.idempotency SET dedup_until = now() + '40 min' WHERE idempotency_key = 'ask'");
is($node->value("SET ROLE shop_app;\n" . ($recovery =~ s/'10 s'/'50 min'/r =~ s/COMMIT/ROLLBACK/r) . "\\echo :run\n"),
	'f', 'recovery: no call that would end after dedup_window');
expire($_, qw(lease_expires_at call_deadline dedup_until)) foreach qw(retried ask);
is(in_sql(request('retried'), 'approved') . states_of('retried'), 'UNKNOWN|UNKNOWN', 'In SQL: a late retry makes no call, and both rows UNKNOWN');
$node->value("DELETE FROM idem.idempotency WHERE idempotency_key = 'retried'");
is(in_sql($recovery, 'approved') . states_of('ask'), 'UNKNOWN|UNKNOWN', 'recovery: the same');
second_transactions();
$node->value("SET ROLE shop_app;\n$_") foreach blocks('Ask the provider about UNKNOWN records', 'sql');
is($node->value("SELECT p.state, bank_ref, response_status FROM payment AS p JOIN idem.idempotency ON payment_id = resource_id WHERE idempotency_key = 'ask'"),
	'AUTHORIZED|ch_2|201', 'the application settles an UNKNOWN record');
is(events_with_call_id('asha'), 3, 'its event has the call id, like those of the request and of recovery');
again('asking the bank', 'shop_app', 1);

# A scheduled call.
my ($schedule, $claim_due, $store) = blocks('A scheduled call in SQL', 'sql');

sub schedule_sms { return $node->value("SET ROLE shop_app;\n" . ($schedule =~ s/order-8812/$_[0]/r)) }

sub sms_record
{
	my ($key) = @_;

	return $node->value(<<~"END");
		SELECT state, response_status, convert_from(response_body, 'UTF8'), unknown_reason
		FROM idem.idempotency WHERE idempotency_key = '$key'
		END
}

# One turn of the worker, which returns the call that it has made.  The outcome is accepted, refused, not_sent or none.
sub send_sms
{
	my ($outcome, $claim, $result) = @_;
	my $provider = join '', map { sprintf "\\set $_ %d\n", $_ eq $outcome } qw(accepted refused not_sent);
	my $script = ($claim // $claim_due) . "\\if :run\n\\echo call :call_key :phone\n\\set detail D\n$provider";

	return $node->value("SET ROLE shop_app;\n$script" . ($result // $store) . "\\endif\n") =~ /^call (.*)/m ? $1 : '';
}

isnt(schedule_sms('outage'), '', 'scheduled: a call is recorded');
is(schedule_sms('outage'), '', 'scheduled: only once');
my $sms = send_sms('not_sent');
like($sms, qr/^[0-9a-f-]{36} \+15550100$/, 'scheduled: the worker has its call key and context');
is(sms_record('outage'), 'IN_PROGRESS|||not sent: D', 'scheduled: a call that was not sent stays open');
expire('outage', 'lease_expires_at');
is(send_sms('accepted'), $sms, 'scheduled: and is made again');
like(sms_record('outage'), qr/^COMPLETED\|201\|\{"receipt": "D"\}\|/, 'scheduled: until it has its receipt');
is(schedule_sms('outage'), '', 'scheduled: which keeps its key');
schedule_sms('refused');
send_sms('refused');
is(sms_record('refused'), 'COMPLETED|422|{"refusal": "D"}|', 'scheduled: a refusal is final');
schedule_sms('reset');
send_sms('none');
is(sms_record('reset'), 'UNKNOWN|202||D', 'scheduled: a call without an answer is UNKNOWN');

schedule_sms('crash');
$node->value("SET ROLE shop_app;\n$claim_due");
expire('crash', 'lease_expires_at');
is(send_sms('accepted'), '', 'scheduled: after a crash, the call is not sent again');
like(sms_record('crash'), qr/^UNKNOWN\|/, 'scheduled: and is UNKNOWN');

{
	my $claim = $claim_due =~ s/'10 s'/'10 s', dedup_window => '1 day'/r;
	my $result = $store =~ s/status FROM idem_mark_unknown\((.*)\)/idem_defer($1, '5 s')/r;

	schedule_sms('window');
	my $first = send_sms('none', $claim, $result);
	expire('window', 'lease_expires_at');
	is(send_sms('accepted', $claim, $result), $first, 'scheduled: with a window, a call without an answer is repeated');
	like(sms_record('window'), qr/^COMPLETED\|201\|/, 'scheduled: and completed');
}

{
	my $locks = $node->session;

	schedule_sms($_) foreach qw(broken next);
	expire('broken', 'lease_expires_at');
	$locks->query("SET ROLE shop_app; BEGIN; SELECT FROM idem_claim_stale('sms', max_rows => 1)");
	send_sms('accepted');
	$locks->query('ROLLBACK');
	$locks->quit;
	like(sms_record('broken') . sms_record('next'), qr/^IN_PROGRESS\|+COMPLETED\|/,
		'recovery gets past a record that a second connection has locked');
}

# A process dies before the last write of its transaction, and its request or message comes again.
$node->value('CREATE TABLE orders (order_id uuid, item text)');
foreach my $case ([ 'one transaction', '1|1' ], [ 'autocommit', '1|0' ])
{
	my ($mode, $orders_and_points) = @$case;
	my ($order, $message) = map { s/key-2|order-8811/$mode/gr } blocks('Transactions', 'sql'), $apply;

	if ($mode eq 'autocommit') { s/^(?:BEGIN|COMMIT);\n//mg foreach $order, $message }
	$node->value('TRUNCATE orders; UPDATE points SET balance = 0');
	$node->safe_psql('postgres', $order =~ s/SELECT \* FROM idem_complete.*/\\endif/sr);
	$node->safe_psql('postgres', $message =~ s/UPDATE.*/\\endif/sr);
	expire($mode, 'lease_expires_at');
	$node->safe_psql('postgres', $_) foreach $order, $message;
	is($node->value('SELECT (SELECT count(*) FROM orders), balance FROM points'),
		$orders_and_points, "orders and points after a crash with $mode");
}

# docs/recipes.md and docs/tracing.md
my ($webhook, $trace) = map { blocks($_, 'sql') } 'Receive a webhook', 'Propagate a trace';
$node->value('UPDATE points SET balance = 0; GRANT ALL ON points TO shop_app');
foreach my $case ([ 0, 1 ], [ 0, 1 ], [ 30, 1 ], [ 6, 2 ])
{
	my ($days, $effects) = @$case;

	$node->value('UPDATE idem.idempotency SET ' . join(', ', map { "$_ = $_ - interval '$days days'" } qw(expires_at response_expires_at sweep_at)) . " WHERE idempotency_key = 'evt_1'");
	$node->safe_psql('postgres', "CALL idem_sweep(); SET ROLE shop_app;\n$webhook");
	is($node->value('TABLE points'), $effects, "a webhook after $days more days: $effects effects");
}

# Returns the balance after a script for a webhook, with its outcome and what it has logged.
sub deliver
{
	my ($script) = @_;
	my (undef, $printed, $logged) =
	  $node->psql('postgres', "SET ROLE shop_app;\n$script\\echo :outcome\n", on_error_die => 1);

	return join '|', $node->value('TABLE points'), (split /\n/, $printed)[-1], $logged;
}
is(deliver($webhook), '2|REPLAY|', 'a repeated webhook logs nothing');
is(deliver($webhook =~ s/invoice\.paid/invoice.voided/r), '2|MISMATCH|ERROR: this webhook has the key of another event',
	'another kind of event under the same key is refused and logged');
is(deliver($webhook =~ s/(?<!sha256\()'evt_1'/7/gr), '3|STARTED|', 'the key may be an integer');

my ($also_accept) =
  section_of('examples/recipes/change-webhook-key/README.md', 'Change the hash') =~ /`(also_accept => [^`]+)`/ or die;
my $earlier = $webhook =~ s/evt_1/evt_0/gr;
deliver($earlier =~ s/invoice\.paid/evt_0/r);
like(deliver($earlier), qr/^4\|MISMATCH\|/, 'a webhook that was stored with the hash of its id is refused');
is(deliver($webhook =~ s/(?=retention =>)/$also_accept, /r =~ s/evt_1/evt_0/gr),
	'4|REPLAY|', 'unless the claim also accepts that hash');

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
	my $template = join '', blocks('A template for tests', 'sql');

	$node->safe_psql('postgres', "CREATE ROLE shop_test CREATEDB;\n$template");
	$node->safe_psql('postgres', 'SET ROLE shop_test; CREATE DATABASE cloned TEMPLATE shop_template');
	$node->safe_psql('cloned', "SET ROLE shop_test; SELECT outbox_emit('t', 'k', 'e', '{}')");
	is($node->safe_psql('cloned', 'SET ROLE shop_test; SELECT topic, key FROM idem.test_events()'), 't|k', 'a clone of the template is marked for tests');
}

done_testing();
