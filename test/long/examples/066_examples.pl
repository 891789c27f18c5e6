# The worked examples as a reader runs them: the commands of their READMEs, in copies of their folders.
# Then what can go wrong: programs are killed, run again, and run twice at once.  What counts is what the
# tables hold, what the bank and the mail service have done, and what is in Kafka.
#
# needs: kafka psycopg
# forms: both:long

use strict;
use warnings FATAL => 'all';

use IPC::Run ();
use JSON::PP qw(decode_json);
use List::Util qw(sum0);
use PostgreSQL::Test::Utils;
use Test::More;

use Idem::Cluster;
use Idem::Consumer;
use Idem::Kafka;
use Idem::Readme;
use Idem::Wait;

my $kafka = Idem::Kafka->new;
$kafka->create_topic("payments.payment-$_", 1) foreach qw(authorized corrected);
my $node = Idem::Cluster->start_new('main', kafka => $kafka, databases => 'books', extension => 0, conf => "fsync = off\n");
my $folder = PostgreSQL::Test::Utils::tempdir('examples');
@ENV{qw(PGHOST PGPORT)} = ($node->host, $node->port);
system_or_bail('cp', '-R', (map { "examples/$_" } qw(partner-file refund books lib)), 'test/support/data/settlement-stripe.csv', $folder);

# The blocks of commands in the README of an example, for the extension.  example_setups has the plain SQL install.
sub commands
{
	my ($example) = @_;

	return map { s/^.*idem-plain\.sql\n//mr } example_commands($example);
}

# partner-file has the database partner, the others have those of their names.
sub database { return $_[0] =~ s/-.*//r }

# Starts commands in the folder of an example and with its database.  (100,000 lines take a minute or two on
# a busy machine.)
sub begin
{
	my ($example, $commands, $output) = @_;

	return IPC::Run::start(
		[ 'bash', '-c', "cd $folder/$example; export PGDATABASE=${\database($example)}; $commands" ],
		'<', \undef, '>', $output, '2>', \my $errors, IPC::Run::timeout(5 * $Idem::Wait::deadline));
}

# Runs them, and gives what they print.
sub run
{
	my ($example, $commands) = @_;
	my $output = '';

	begin($example, $commands, \$output)->finish;
	return $output;
}

# A session that holds a lock, and a program that waits for it.  Both are ended by killed().
sub stopped
{
	my ($example, $lock, $command) = @_;
	my $session = $node->session(database($example));
	my $program;

	$session->query("BEGIN; $lock");
	$program = begin($example, "exec $command", \my $output);
	wait_until("$example: the program stands still", sub { $program->pump_nb; return $node->value('SELECT count(*) FROM pg_locks WHERE NOT granted', database($example)) });
	return ($session, $program);
}

sub killed
{
	my ($session, $program) = @_;

	$program->kill_kill(grace => 0);
	$session->query('ROLLBACK');
	$session->quit;
	return;
}

#
# refund.  The end comes last: idem waits for ten seconds before it gives up who was killed.
#

my ($refunds, $kills, $later) = commands('refund');
my ($settings) = slurp_file('examples/refund/README.md') =~ /`(export PGOPTIONS.*?)`/;
$kills =~ s/psql .*idem\.settings.*/$settings/;

run('refund', $refunds);
run('refund', './refund payment-99');	# there is none, so the bank must not hear of it
run('refund', $kills);
# A mail as the setup.sql of 0.6.0 queued it.
$node->value(q{INSERT INTO payments.mail SELECT resource_id, 'payment-0', 'Hello.', 1, 'PENDING'
	FROM idem_try_insert('refund', idem_step_key('payment-0', 'send mail', 1), sha256('Hello.'), 'mail', lease => '1 ms')}, 'refund');
run('refund', "$settings; ./mailer");
run('refund', "$settings; ./refund payment-6; FAULT=away ./mailer");

#
# partner-file
#

my ($days, $large) = commands('partner-file');
my $charged = 'SELECT count(*), sum(amount_cents) FROM partner.charge';
my ($monday, $tuesday, $again) = run('partner-file', $days) =~ /(line,result.*?)(line,result.*?)(line,result.*)/s;

is(join(' ', $tuesday =~ /^\d+,(.*?),/mg), 'created replayed conflict replayed invalid invalid invalid replayed', 'partner-file: each line has its result');
is($again, $monday, "partner-file: Monday's report is the same on Tuesday");
is($node->value($charged, 'partner'), '5|31960', 'partner-file: each line is charged once');
is($node->value(q{SELECT count(*) FROM idem.idempotency WHERE response_expires_at > now() + interval '199 days'}, 'partner'), 5, 'partner-file: and its answer is kept');

# A file of three batches and more, with what a partner may do to it.
my $lines = 2_500;
my @wrong = ("\xEF\xBB\xBFt-1,algebra-1,2027-spring,49.90", 't-1,algebra-1,2027-spring,49,90', 't-1,algebra-1,2027-spring,0.00', 't-1,"algebra-1,2027-spring,49.90');
append_to_file("$folder/partner-file/file.csv",
	join "\r\n", "\xEF\xBB\xBFstudent_id,offering_id,term,amount", @wrong, '', (map { "t-$_,algebra-1,2027-spring,49.90" } 1 .. $lines), 't-7,algebra-1,2027-spring,49.90', '');

sub results
{
	my ($report) = @_;
	my %count;

	$count{$_}++ foreach $report =~ /^\d+,(.*?),/mg;
	return join ', ', map { "$count{$_} $_" } sort keys %count;
}

# One run stands still in the second batch while another one goes over the file.
my @first = stopped('partner-file', q{INSERT INTO partner.charge VALUES (gen_random_uuid(), 't-1500', 'algebra-1', '2027-spring', 1)}, './charge file.csv');
is(results(run('partner-file', './charge file.csv')), $lines - 1000 . ' created, 1000 in progress, ' . @wrong . ' invalid, 1 replayed', 'partner-file: two at once, and each has its lines');
killed(@first);
my $report = wait_until('no line is in progress', sub { my $seen = run('partner-file', './charge file.csv'); return ($seen !~ /in progress/ && $seen, results($seen)) });
is(results($report), "$lines created, " . @wrong . ' invalid, 1 replayed', 'partner-file: one is killed, and the next one charges what was left');
is(run('partner-file', './charge file.csv'), $report, 'partner-file: the report is the same, whoever runs it');
is($node->value($charged, 'partner'), 5 + $lines . '|' . (31960 + 4990 * $lines), 'partner-file: each line is charged once');

if ($ENV{IDEM_LONG})
{
	run('partner-file', $large);
	is($node->value($charged, 'partner'), 5 + $lines + 100_000 . '|' . (31960 + 4990 * ($lines + 100_000)), 'partner-file: the large file of the README');
}

# Runs a command on a file of these lines, and gives all that it prints, then its exit status.
sub with_file
{
	my ($example, $command, @lines) = @_;

	unlink "$folder/input.csv";
	append_to_file("$folder/input.csv", join "\n", @lines);
	return run($example, "$command ../input.csv 2>&1; echo status \$?");
}

sub charge { my ($options, @ids) = @_; return with_file('partner-file', "./charge $options", 'student_id,offering_id,term,amount', map { "$_,algebra-1,2027-spring,1" } @ids) }

$report = charge('', qw(S-1001 007 7 Mar-01 01-mrt okt-26 okt-2026 stu-26 stu-2026 spal-26 tetor-26 XI-26 01-03-26 math-101 1-syys 1.2E+15 1234567890123450 x;=1+1;));
like($report, qr/status 3$/, 'partner-file: invalid lines fail the run');
unlike($report, qr/[,;]"?=/, 'partner-file: no cell is a formula');
like(charge('--total 2', 'cut'), qr/total is 1.00, not 2.*status 1$/s, 'partner-file: a file that was cut off');
like(charge('--allow-odd-ids --total 2', qw(Apr-02 07)), qr/status 3$/, 'partner-file: --total fails if a part of it is not charged');
like(charge('', 'Apr-02'), qr/replayed.*status 0$/s, 'partner-file: an odd id that was charged replays');
is($node->value(q{SELECT string_agg(student_id, ' ' ORDER BY student_id) FROM partner.charge WHERE amount_cents = 100}, 'partner'), '007 Apr-02 math-101', 'partner-file: no other spelling is charged');
like(charge('', 's-1001'), qr/1 conflict.*status 3$/s, 'partner-file: so does a conflict');
my @swiss = ('student_id;offering_id;term;amount', (map { "e-$_;a;2027-spring;7" } 1 .. 1000),
  "e-0;a;2027-spring;1\x92250.00");
my $of_swiss = q{SELECT count(*), max(amount_cents) FROM partner.charge WHERE student_id LIKE 'e-%'};
like(with_file('partner-file', './charge', @swiss), qr/"CSV UTF-8".*--encoding\nstatus 1$/,
	'partner-file: a file that is not UTF-8 is refused');
is($node->value($of_swiss, 'partner'), '0|', 'partner-file: before anything is charged');
with_file('partner-file', './charge --encoding cp1252 --total 8250', @swiss);
is($node->value($of_swiss, 'partner'), '1001|125000', 'partner-file: --encoding reads it');
like(with_file('partner-file', './charge', 'g-1,a,2027-spring,', 'student_id,offering_id,term,amount'),
	qr/line 1: .*above the header.*status 1$/s, 'partner-file: a line without an amount is no title');
like(with_file('partner-file', q{python3 -c 'import pty, sys; pty.spawn(sys.argv[1:])' ./charge --decimal comma}, 'student_id;offering_id;term;amount', 'd-1;a;2027-spring;1.200'),
	qr/#{40} 1 lines/, 'partner-file: a terminal shows progress');
is($node->value(q{SELECT amount_cents FROM partner.charge WHERE student_id = 'd-1'}, 'partner'), 120_000, 'partner-file: --decimal settles an amount');

# As 0.2.0 has charged them.
$node->value(q{INSERT INTO partner.charge VALUES (gen_random_uuid(), 'w-0', 'math-10', '2026-autumn', 300)}, 'partner');
like(with_file('partner-file', './charge', 'student_id,offering_id,term,amount', map { "$_,2027-spring,3" } 'w-1,math-10', 'w-2,Math-10', 'w-3,bio-12', 'math-10,a', 'w-4,'),
	qr/^3 of the invalid lines have odd ids.*status 3$/ms, 'partner-file: odd lines are counted');
is($node->value(q{SELECT string_agg(student_id, ' ' ORDER BY student_id) FROM partner.charge WHERE amount_cents = 300}, 'partner'), 'w-0 w-1',
	'partner-file: an id is accepted in the spelling and column in which it was charged before');

$node->value(q{INSERT INTO partner.charge VALUES (gen_random_uuid(), 'w-5', 'MAR-1', '2027-spring', 1), (gen_random_uuid(), 'w-6', '01-Mar', '2027-spring', 1)}, 'partner');
like(with_file('partner-file', './charge', 'student_id,offering_id,term,amount', map { "$_,01-Mar,2027-spring,1" } qw(w-5 w-7)), qr/^2,invalid.*^3,created/ms,
	'partner-file: but not for a student who has paid for it in another form');
$node->value(q{DELETE FROM partner.charge WHERE student_id LIKE 'w-%'}, 'partner');

# Other locales, and conversions whose result looks like any id.
sub offerings { return ('student_id,offering_id,term,amount', map { "v-1,$_,2027-spring,2" } @_) }
sub offer { my ($options, @ids) = @_; return with_file('partner-file', "./charge $options", offerings(@ids)) }
my $offered = q{SELECT string_agg(offering_id, ' ' ORDER BY offering_id) FROM partner.charge WHERE student_id = 'v-1'};
my $forget = q{DELETE FROM partner.charge WHERE student_id = 'v-1'};

offer('', qw(Du-26 05-Ut Thg3-26 01-Thg3 M03-2026 J-guer-26 Jasyapy-26 123457000000 -5 TRUE algebra-10 cs-10 chem-2 s1001 23456 612e7696 51431193 1-2 2-1 2-26));
is($node->value($offered, 'partner'), '1-2 2-1 2-26 23456 51431193 612e7696 algebra-10 chem-2 cs-10 s1001', 'partner-file: months of any length are refused, and ordinary ids are not');
foreach my $pair ([qw(12E3 12000)], [qw(5000 5e3)], [qw(MAR-1 46082)], [qw(46113 4-2026)], [qw(3-2026 3-26)], [qw(2026-3-1 46082)], [qw(1MAR26 46082)], [qw(1-3 46025)])
{
	my ($original, $converted) = @$pair;

	$node->value($forget, 'partner');
	like(offer('', @$pair), qr/^3,invalid,.*:$original:.*--allow-odd-ids/m, "partner-file: $original and $converted in one file");
	offer('', $converted);
	is($node->value($offered, 'partner'), $original, "partner-file: $converted is not charged after $original");
}
like(with_file('partner-file', './charge', 'student_id,offering_id,term,amount', 'v-2,46025,2027-spring,2'), qr/^2,created/m, 'partner-file: but it is for another student');
offer('--allow-odd-ids', '46025');
is($node->value($offered, 'partner'), '1-3 46025', 'partner-file: --allow-odd-ids charges both');

$node->value($forget, 'partner');
offer(q{--ids 'v-\d|[A-Z]{4}-\d{4}'}, qw(ENGL-2010 Mar-26 46082));
is($node->value($offered, 'partner'), 'ENGL-2010', "partner-file: --ids admits the partner's format, and nothing else");
like(offer('--decimal comma --total 2.00', 'a'), qr/--total: .*--decimal.*status 1$/s, 'partner-file: a malformed total is not blamed on the file');

$node->value($forget, 'partner');
append_to_file("$folder/$_.csv", join "\n", offerings($_)) foreach qw(7E2 700);
my ($holder, $stalled) = stopped('partner-file', q{INSERT INTO partner.charge VALUES (gen_random_uuid(), 'v-1', '7E2', '2027-spring', 1)}, './charge ../7E2.csv');
my $rival = begin('partner-file', './charge ../700.csv', \my $ignored);
wait_until('the second run waits or has charged', sub { $node->value("SELECT count(*) = 2 OR ($offered) IS NOT NULL FROM pg_locks WHERE NOT granted", 'partner') eq 't' });
$holder->query('ROLLBACK');
$holder->quit;
$_->finish foreach $stalled, $rival;
is($node->value($offered, 'partner'), '7E2', 'partner-file: nor do two runs at once charge both forms');

# A database of 0.2.0 lacks the index, and may have a line that was charged twice.
$node->value(q{DROP INDEX partner.one_spelling; INSERT INTO partner.charge VALUES (gen_random_uuid(), 'S-1001', 'algebra-1', '2027-spring', 4990)}, 'partner');
like(run('partner-file', 'psql -f setup.sql 2>&1; echo status $?'), qr/s-1001:algebra-1.*status 3$/s, 'partner-file: the upgrade names a double charge, and fails');
$node->value(q{DELETE FROM partner.charge WHERE student_id = 'S-1001'}, 'partner');
is(run('partner-file', 'psql -f setup.sql >&2 && ./charge monday.csv'), $monday, 'partner-file: after the upgrade, stored keys replay');

#
# books
#

my ($comparison, $repair) = commands('books');
my $queue = q{SELECT string_agg(principal_id || ' ' || result, ', ' ORDER BY principal_id, result) FROM books.difference JOIN payments.payment USING (payment_id)};

run('books', $comparison);
is($node->value($queue, 'books'), 'bela ours only, chen other amount, dana theirs only, emil not captured, fay theirs only', 'books: what differs');
like(run('books', $repair), qr/^(theirs only: captured, says the file)\n\1\n\{.*idempotency_key_reused/m, 'books: a repair is done once, and another decision refused');
is($node->value($queue, 'books'), 'bela ours only, chen other amount, emil not captured, fay theirs only', 'books: it has left the queue');

# Somebody repairs, is killed in the middle, and somebody else does it again.
sub repair { return 'psql -v difference=' . $node->value("SELECT difference FROM books.difference JOIN payments.payment USING (payment_id) WHERE principal_id = '$_[0]'", 'books') . ' -v decision=checked -f repair.sql' }

my $chen = repair('chen');
@first = stopped('books', 'LOCK TABLE books.correction IN EXCLUSIVE MODE', $chen);
like(run('books', $chen), qr/operation_in_progress/, 'books: two at once, and one of them repairs');
killed(@first);
wait_until('the difference is repaired', sub { my $seen = run('books', $chen); return ($seen eq "other amount: checked\n", $seen) });
run('books', $_) foreach repair('emil'), repair('fay');
is($node->value($queue, 'books'), 'bela ours only', 'books: all but one are repaired');
is($node->value(q{SELECT string_agg(concat(principal_id, ' ', state, ' ', status), ', ' ORDER BY principal_id) FROM payments.payment, idem_try_insert(principal_id, idempotency_key, sha256('')) WHERE principal_id IN ('dana', 'emil')}, 'books'),
	'dana AUTHORIZED 201, emil DECLINED 402', 'books: what was UNKNOWN is settled, and the client hears how');
$node->wait_published('books');
my %name = map { split /\|/ } split /\n/, $node->value('SELECT payment_id, principal_id FROM payments.payment', 'books');
is(join(', ', map { my $topic = $_; map { "$name{$_->{key}} $topic" } read_topic($kafka, "payments.payment-$topic") } qw(authorized corrected)),
	'dana authorized, chen corrected, fay corrected', 'books: Kafka has one event for each repair');

like(run('books', ($chen =~ s/checked/other/r) . '; echo status $?'), qr/status 3$/, 'books: a refused repair fails');

my $key = '00000000-0000-4000-8000-00000000000';
my $header = 'payment_id,acquirer_ref,amount_cents,captured_on';
my $stripe_header = 'balance_transaction_id,created_utc,currency,gross,reporting_category,source_id,payment_metadata[call_key]';
my $loaded = 'SELECT c::text FROM books.capture AS c UNION ALL SELECT m::text FROM books.movement AS m UNION ALL SELECT days::text FROM books.period ORDER BY 1';
my $stripe = './reconcile ../settlement-stripe.csv --layout stripe --decimal point --period 2026-12-02 2026-12-02 --total 6200';

$node->value(qq{INSERT INTO payments.payment SELECT gen_random_uuid(), 'p' || n, 'k', 'o', cents, currency, state, ref, '2026-12-02 23:59Z', ('$key' || n)::uuid
	FROM (VALUES (1, 5000, 'JPY', 'AUTHORIZED', 'ch_1'), (2, 1200, 'EUR', 'UNKNOWN', NULL), (3, 4990, 'EUR', 'UNKNOWN', NULL), (4, 4990, 'EUR', 'UNKNOWN', NULL), (5, 77, 'EUR', 'UNKNOWN', NULL))
	AS p (n, cents, currency, state, ref)}, 'books');
run('books', $stripe);
like(with_file('books', './reconcile', $header, "${key}6,8800000000000020,1,2026-11-01"), qr/no currency column.*no kind column.*status 0$/s, 'books: absent columns are named');
my $before = $node->value($loaded, 'books');
like(run('books', "$stripe && ./reconcile settlement.csv; echo status \$?"), qr/status 0$/, 'books: files come again');
foreach my $case (
	[ "${key}4,ch_2,4990,2026-12-03", 'loaded for another payment' ],
	(map { [ "${key}6,$_,1,2026-12-03", 'another spelling of 8800000000000020' ] } '8800000000000021', '8800000000000020.00', '"8,800,000,000,000,020"'),
	[ "${key}1,CH_1,5000,2026-12-03", 'another spelling of ch_1' ], [ "${key}4,ch_4,-4990,2026-12-03", 'must be positive' ],
	[ "${key}4,ch_4,4990,03/12/2026", '--date-order' ], [ "${key}4,ch_4,4990,9026-12-03", 'future' ], [ "${key}9,ch_9,2,2026-12-03", 'disagree about ch_9' ])
{
	like(with_file('books', './reconcile --period 2026-12-03 2026-12-03 --total 4991', $header, "${key}9,ch_9,1,2026-12-03", $case->[0]),
		qr/csv: line.* 3\b.*$case->[1].*\nstatus 1$/, "books: refused: $case->[1]");
}

# Files that were cut off at a line end.  A repeated line does not make up for the lost one.
my $kept = "${key}9,ch_9,4990,2026-12-03";
foreach my $case ([ '', 'needs --total', $kept ], [ '--total 9980', '4990, not 9980', $kept, $kept ], [ '--total 9980', 'to 0, not 9980' ])
{
	my ($total, $error, @rest) = @$case;

	like(with_file('books', "./reconcile --period 2026-12-03 2026-12-03 $total", $header, @rest, ''), qr/$error.*\nstatus 1$/, "books: truncated: $error");
}
like(with_file('books', './reconcile', "$header,note", "${key}9,ch_9,1,2026-12-03,M\xe4rz"),
	qr/"CSV UTF-8".*\nstatus 1$/, 'books: refused: another encoding');
is($node->value($loaded, 'books'), $before, 'books: neither they nor bad files change anything');
with_file('books', './reconcile --period 2026-12-04 2026-12-05 --total 77', $header, "${key}8,ch_8,77,2026-12-04");
is($node->value($queue, 'books'), 'p2 other currency', 'books: nothing is missing while a file is late');
like(with_file('books', 'PGCLIENTENCODING=SQL_ASCII ./reconcile --period 2026-12-03 2026-12-03 --total 0', $header),
	qr/\tours only\t/, 'books: the report is text in any encoding of the database');
is($node->value($queue, 'books'), 'bela ours only, gita ours only, p2 other currency, p3 unclear, p4 not captured, p5 unclear', 'books: the gap is closed');
$node->value(q{SELECT idem_mark_unknown('p4', 'k', attempt, 'no answer') FROM idem_try_insert('p4', 'k', sha256(''), call_timeout => '1 s')}, 'books');
foreach my $case ([ '2026-12-05', '' ], [ '2026-12-04', 'not captured' ])
{
	$node->value("UPDATE idem.idempotency SET call_started_at = '$case->[0] 12:00Z', call_deadline = '$case->[0] 12:01Z' WHERE principal_id = 'p4'", 'books');
	is(join('', $node->value($queue, 'books') =~ /p4 ([a-z ]+)/), $case->[1], "books: a payment that was last sent on $case->[0]");
}
like(run('books', repair($_) . ' 2>&1; echo status $?'), qr/ask the bank.*status 3$/s, "books: the file does not settle $_") foreach qw(p2 p3);
like(with_file('books', './reconcile --layout stripe', $stripe_header, 'txn_77,2026-12-03 09:00:00,eur,40.00,charge,ch_77,'),
	qr/ch_77\ttheirs only.*status 0$/s, 'books: a capture without a key loads');
like($node->value($queue, 'books'), qr/p4 unclear/, 'books: a capture without a key may be a part of any UNKNOWN payment');

with_file('books', './reconcile --layout stripe', $stripe_header, "txn_$_,2026-11-01,eur,1,charge,770000000000000$_,") foreach 0, 1;
is($node->value(q{SELECT count(*) FROM books.capture WHERE acquirer_ref LIKE '77%'}, 'books'), 2, 'books: consecutive long references of other payments load');

append_to_file("$folder/bank.toml", slurp_file('examples/books/layouts/default.toml') =~ s/captured_on/F\xc3\xa4llig/r);
with_file('books', './reconcile --layout ../bank.toml --date-order dmy --encoding cp1252',
	$header =~ s/captured_on/F\xe4llig/r, "${key}7,ch_7,1,03/11/2026");
is($node->value(q{SELECT captured_on FROM books.capture WHERE acquirer_ref = 'ch_7'}, 'books'), '2026-11-03',
	"books: a user's layout, --date-order and --encoding");

# The rows that a plan has looked at.
sub work
{
	my ($plan) = @_;

	return $plan->{'Actual Loops'} * sum0(@$plan{ grep { /^(Actual Rows|Rows Removed)/ } keys %$plan }) + sum0(map { work($_) } @{ $plan->{Plans} // [] });
}

# Payments that match, are missing there, are UNKNOWN with a capture and without one; captures of others; fees.
$node->value(q{CREATE TEMP TABLE many AS SELECT gen_random_uuid() AS id, 'many-' || n AS ref, n % 5 AS kind FROM generate_series(1, 5000) AS n;
	INSERT INTO payments.payment SELECT id, ref, 'k', 'o', 5, 'EUR', CASE WHEN kind < 2 THEN 'AUTHORIZED' ELSE 'UNKNOWN' END, CASE WHEN kind < 2 THEN ref END, '2026-12-01 12:00Z'
	FROM many WHERE kind < 4;
	INSERT INTO books.capture SELECT ref, id, CASE kind WHEN 4 THEN 6 ELSE 5 END, '2026-12-01' FROM many WHERE kind IN (0, 2, 4);
	INSERT INTO books.movement SELECT 'refund', ref, 'fee-' || ref, gen_random_uuid(), -1, 'EUR', '2026-12-01', 1 FROM many;
	ANALYZE payments.payment, books.capture, books.movement}, 'books');
cmp_ok(work(decode_json($node->value('EXPLAIN (ANALYZE, TIMING OFF, FORMAT JSON) TABLE books.difference', 'books'))->[0]{Plan}), '<', 50 * 5000,
	'books: the comparison is not quadratic');

#
# refund: the end
#

my $mails = q{SELECT string_agg(concat(payment_id, ' ', state, ' ', generation), ', ' ORDER BY payment_id, generation) FROM payments.mail};
my $sent = 'payment-0 SENT 1, payment-1 SENT 1, payment-2 SENT 1, payment-3 SENT 1, payment-4 SENT 1, payment-5 SENT 1, payment-6 NOT SENT 1, payment-6 SENT 2';

wait_until('all mails are sent', sub { run('refund', "$settings; $later"); my $seen = $node->value($mails, 'refund'); return ($seen eq $sent, $seen) });
is($node->value(q{SELECT string_agg(concat(right(payment_id, 1), ' ', p.state, ' ', s.state), ', ' ORDER BY payment_id) FROM payments.payment AS p JOIN enrollment.seat AS s USING (payment_id)}, 'refund'),
	'1 REFUNDED CANCELLED, 2 REFUNDED CANCELLED, 3 AUTHORIZED TAKEN, 4 REFUNDED CANCELLED, 5 REFUNDED CANCELLED, 6 REFUNDED CANCELLED', 'refund: money back and no seat, or the seat and no money');
%name = map { split /\|/ } split /\n/, $node->value('SELECT mail_id, payment_id FROM payments.mail', 'refund');
my @done = map { my ($what, $key, @more) = split /\t/; $what eq 'mail' ? "mail $name{$key}" : "@more" } split /\n/, slurp_file("$folder/refund/outside.log");
is(join(', ', sort @done),
	join(', ', (map { "mail payment-$_" } 0 .. 6),
		'payment-1 card refunded', 'payment-2 card refused', 'payment-2 transfer refunded', 'payment-3 card refused', 'payment-3 transfer refused', map { "payment-$_ card refunded" } 4 .. 6),
	'refund: each is paid back once, and gets one mail');

$node->stop;
done_testing;
