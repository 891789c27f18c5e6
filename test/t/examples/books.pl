# examples/books counts what the provider has kept, in new books and in those of each release.  066_examples has its README.
#
# needs: psycopg
# forms: extension

use strict;
use warnings FATAL => 'all';

use IPC::Run ();
use PostgreSQL::Test::Utils;
use Test::More;

use Idem::Cluster;
use Idem::Release qw(release_source);

my %release = map { $_ => release_source($_) . '/examples/books' } qw(0.2.0 0.3.0 0.5.0 0.15.0);
my $folder = PostgreSQL::Test::Utils::tempdir('books');
system_or_bail('cp', '-R', 'examples/books', 'examples/lib', 'test/support/data/settlement-paypal.csv', $folder);
my $node = Idem::Cluster->start_new('main', preload => 0, extension => 0, conf => "fsync = off\n");
local @ENV{qw(PGHOST PGPORT PGDATABASE)} = ($node->host, $node->port, 'books');

my $key = '00000000-0000-4000-8000-00000000000';
my %header = (
	stripe => 'balance_transaction_id,created_utc,reporting_category,gross,currency,charge_id,payment_metadata[call_key]',
	adyen => 'Modification Reference,Creation Date,Type,Gross Credit (GC),Gross Debit (GC),Gross Currency,Psp Reference,Merchant Reference,'
	  . 'Net Currency,Net Debit (NC),Net Credit (NC)',
	paypal => 'CH,Transaction ID,Invoice ID,Transaction Event Code,Transaction Initiation Date,Transaction Debit or Credit,'
	  . 'Gross Transaction Amount,Gross Transaction Currency,Transactional Status');

sub value { my ($sql) = @_; return $node->value($sql, 'books') }

# Runs a command in a folder, and returns all that it prints, with its exit status.
sub run_in
{
	my ($where, $command) = @_;

	IPC::Run::run([ 'bash', '-c', "cd \"\$0\"; $command; echo status \$?", $where ], '<', \undef, '>&', \my $said);
	return $said;
}

# Saves a file, which has the layout's usual header unless its first line is another.
sub save
{
	my ($layout, @lines) = @_;

	unshift @lines, $header{$layout} if $lines[0] =~ /\d{4}/;
	unlink "$folder/input.csv";
	append_to_file("$folder/input.csv", join "\n", @lines);
	return "$folder/input.csv";
}

sub try_load
{
	my ($arguments, @lines) = @_;

	return run_in("$folder/books", './reconcile ' . save($arguments =~ /(\w+)/, @lines) . " --layout $arguments");
}

# Loads a file twice, and expects these differences.
sub loads
{
	my ($name, $differences, $arguments, @lines) = @_;
	my $stored = join ' UNION ALL ', map { "SELECT t::text FROM books.$_ AS t" } qw(capture capture_entry movement period);
	my @states = map { my $said = try_load($arguments, @lines); $said =~ /status 0$/ ? value("$stored ORDER BY 1") : "$_: $said" } 1, 2;

	is($states[1], $states[0], "$name: it loads, and the second time changes nothing");
	return is(queue(), $differences, $name);
}

sub queue
{
	return value(q{SELECT string_agg(concat_ws(' ', coalesce(principal_id, d.acquirer_ref), result, theirs), ', ' ORDER BY coalesce(principal_id, d.acquirer_ref), result)
		FROM books.difference AS d LEFT JOIN payments.payment USING (payment_id)});
}

# Empty books, and one payment of 49.90 for each STATE or STATE:REFERENCE.  The nth has the call key $key . n.
sub payments
{
	my @payments = @_;
	my $rows = join ', ', map { "($_, '$payments[$_ - 1]')" } 1 .. @payments;

	value(<<"END");
SET client_min_messages = warning;
TRUNCATE payments.payment, books.capture, books.movement, books.period, books.correction CASCADE;
INSERT INTO payments.payment
SELECT gen_random_uuid(), 'p' || n, 'k', 'o', 4990, 'EUR', split_part(p, ':', 1), nullif(split_part(p, ':', 2), ''), '2026-11-30 12:00Z', ('$key' || n)::uuid
FROM (VALUES $rows) AS v (n, p)
END
	return;
}

sub repair
{
	my ($where) = @_;
	my $difference = value("SELECT difference FROM books.difference WHERE $where");

	return run_in("$folder/books", "psql -v difference=$difference -v decision=checked -f repair.sql");
}

sub new_books
{
	my ($where, $commands) = @_;

	$node->leave('books');
	$node->value($_) foreach 'SET client_min_messages = warning; DROP DATABASE IF EXISTS books WITH (FORCE)', 'CREATE DATABASE books';
	return like(run_in($where, "psql -f setup.sql && $commands"), qr/status 0$/, "books are set up: $commands");
}

sub stripe
{
	my ($entry, $category, $amount, $n) = @_;

	return "$entry,2026-11-30 10:00:00,$category,$amount,eur,py_$n,$key$n";
}

sub adyen
{
	my ($entry, $type, $credit, $debit, $n) = @_;

	return "$entry,2026-11-30 10:00:00,$type,$credit,$debit,EUR,PSP$n," . ($n == 9 ? 'till-17' : "$key$n") . ',EUR,,';
}

new_books("$folder/books", 'true');

#
# The report
#

payments('DECLINED');
my $report = try_load('stripe', map { "back_$_->[0],2026-11-30 10:00:00,charge_failure,-1.00,eur,$_->[1]," }
	[ 1, '=1+1' ], [ 2, '+1' ], [ 3, '-1' ], [ 4, '@A1' ], [ 5, 'x;=1' ], [ 6, '"x,""=1"' ], [ 7, 'py-7' ]);
is_deeply([ sort $report =~ /^(.*)\t"?reversal only"?\t\t\t-100\t"?EUR"?$/mg ],
	[ sort 'py-7:-100', map { qq{"'$_:-100"} } '=1+1', '+1', '-1', '@A1', 'x;=1', 'x,""=1' ],
	'a reference that looks like a formula is marked as text, and no other cell') or diag $report;

#
# Reversals
#

payments(qw(AUTHORIZED:py_1 DECLINED UNKNOWN AUTHORIZED:py_4 AUTHORIZED:py_5 DECLINED));
loads('debits that have not failed yet', 'p2 theirs only 4990, p3 theirs only 4990, p4 other amount 6000, p6 theirs only 4990', 'stripe',
	map { stripe("txn_$_", 'charge', $_ == 4 ? '60.00' : '49.90', $_) } 1 .. 6);
like(repair("acquirer_ref = 'py_6'"), qr/status 0$/, 'one of them is paid back');
my @later = ((map { stripe("fail_$_", 'charge_failure', '-49.90', $_) } 1, 2, 3, 6, 6), stripe('rest', 'partial_capture_reversal', '-10.10', 4),
	stripe('back', 'refund', '-20.00', 5), stripe('claim', 'dispute', '-29.90', 5));
loads('a later file reverses them; refunds and disputes stay apart', 'p1 ours only 0, p6 theirs only 0', 'stripe', @later);
loads('another export of the same reversals', 'p1 ours only 0, p6 theirs only 0', 'stripe',
	$header{stripe} =~ s/,payment_meta.*//r, map { s/,$key.//r =~ s/11-30/12-01/r } @later);
loads('an UNKNOWN payment whose debit failed may be settled again', 'p1 ours only 0, p3 unclear, p6 theirs only 0', 'stripe --period 2026-11-30 2026-12-01 --total 0', @later);

payments(qw(AUTHORIZED:py_1 AUTHORIZED:py_2 UNKNOWN));
loads('a reversal before its capture', 'py_1 reversal only -4990', 'stripe', stripe('fail_1', 'charge_failure', '-49.90', 1));
loads('and then the capture', 'p1 ours only 0, p3 theirs only 4990', 'stripe', map { stripe("txn_$_", 'charge', '49.90', $_) } 1 .. 3);
loads('a reversal in another currency', 'p1 ours only 0, p3 unclear 4990, py_3 reversal only -100', 'stripe', stripe('c', 'charge_failure', '-1.00', 3) =~ s/eur/usd/r);
like(repair("result = 'reversal only'"), qr/reversal only: checked\nstatus 0$/, 'a decision takes such a reversal off the queue');

payments(qw(AUTHORIZED:py_1 AUTHORIZED:py_2 UNKNOWN));
loads('three charges, and a failure', 'p1 ours only 0, p3 theirs only 4990', 'stripe',
	(map { stripe("txn_$_", 'charge', '49.90', $_) } 1 .. 3), stripe('a', 'charge_failure', '-49.90', 1));
loads('with only source_id, a reversal is known by its id, by its key, or not at all', 'c reversal only -4990, p1 ours only 0, p2 ours only 0, p3 unclear 4990',
	'stripe', $header{stripe} =~ s/charge_id/source_id/r, 'a,2026-11-30,charge_failure,-49.90,eur,re_1,',
	"b,2026-11-30,charge_failure,-49.90,eur,re_2,${key}2", 'c,2026-11-30,charge_failure,-49.90,eur,re_3,');

payments(qw(AUTHORIZED:PSP1 AUTHORIZED:PSP2 DECLINED));
loads('a bank that numbers the lines of each payment', 'p1 ours only 0, p3 theirs only 4990', 'adyen',
	(map { adyen('L1', 'Settled', '49.90', '', $_) } 1 .. 3), adyen('L2', 'SettledReversed', '', '49.90', 1));
loads('a reversal neither replaces nor reverses that of another reference', 'PSP8 reversal only -4990, p1 ours only 0, p2 ours only 0, p3 theirs only 4990', 'adyen',
	adyen('L2', 'SettledReversed', '', '49.90', 2), adyen('L2', 'CaptureFailed', '', '49.90', 3) =~ s/PSP3/PSP8/r);

payments(qw(AUTHORIZED:r1));
my @unnumbered = ('payment_id,acquirer_ref,amount_cents,captured_on,kind', "${key}1,r1,6990,2026-11-30,capture", "${key}1,r1,-1000,2026-11-30,reversal");
loads('a reversal without an id', 'p1 other amount 5990', 'default', @unnumbered);
loads('counts once with another column', 'p1 other amount 5990', 'default', map { /^payment/ ? "$_,currency" : "$_,EUR" } @unnumbered);
like(try_load('stripe', stripe('d', 'charge_failure', '1.00', 1)), qr/line 2: .* must be negative.*status 1$/s, 'refused: a reversal that is a credit');

#
# Several captures
#

payments(qw(AUTHORIZED:PSP1 AUTHORIZED:PSP2));
loads("two parts of another system's payment", 'PSP9 theirs only 1500, p2 other amount 2000', 'adyen --total 8490',
	adyen('M1', 'Settled', '49.90', '', 1), adyen('M2', 'Settled', '20.00', '', 2), adyen('M3', 'Settled', '10.00', '', 9), adyen('M4', 'Settled', '5.00', '', 9));
repair("acquirer_ref = 'PSP9'");
loads('a later file adds to them, also to one that was decided', 'PSP9 theirs only 1600, p1 other amount 9980', 'adyen',
	adyen('M5', 'Settled', '49.90', '', 1), adyen('M6', 'Settled', '29.90', '', 2), adyen('M7', 'Settled', '1.00', '', 9));
repair('theirs = 9980');
loads('the same id replaces, and a capture that fails after a decision is queued again', 'PSP9 theirs only 1700, p1 other amount 4990', 'adyen', adyen('M7', 'Settled', '2.00', '', 9), adyen('M5', 'CaptureFailed', '', '49.90', 1));
loads('a capture without an id replaces all', 'PSP9 theirs only 300, p1 other amount 4990', 'adyen', adyen('', 'Settled', '3.00', '', 9));
foreach my $case ([ 'disagree about PSP1', adyen('M8', 'Settled', '1.00', '', 1), adyen('M8', 'Settled', '2.00', '', 1) ],
	[ 'disagree about PSP1', adyen('M8', 'Settled', '1.00', '', 1), adyen('', 'Settled', '1.00', '', 1) ],
	[ 'disagree about PSP1', adyen('M8', 'CaptureFailed', '', '1.00', 1), adyen('M8', 'CaptureFailed', '', '2.00', 1) ],
	[ 'loaded in another currency', adyen('M8', 'Settled', '1.00', '', 1) =~ s/EUR/USD/r ])
{
	my ($error, @lines) = @$case;

	like(try_load('adyen', @lines), qr/line.*$error.*status 1$/s, "refused: $error");
}

#
# Ids that a spreadsheet has changed
#

my $long = '88000000000000';
my %line_with = (
	'an entry id of Adyen' => sub { return ('adyen', adyen($_[0], 'Settled', '49.90', '', 1)) },
	"a reversal's entry id" => sub { return ('stripe', stripe($_[0], 'charge_failure', '-10.00', 1)) },
	"a reversal's reference" => sub { return ('default', $unnumbered[0], "${key}1,$_[0],-1000,2026-11-30,reversal") },
	"a refund's reference" => sub { return ('paypal', "SB,$_[0],${key}1,T1107,2026/11/30 04:00:00 -0800,DR,1000,EUR,S") });
foreach my $id (sort keys %line_with)
{
	payments(qw(AUTHORIZED:PSP1));
	like(try_load($line_with{$id}->("${long}26")), qr/status 0$/, "$id has 16 digits");
	like(try_load($line_with{$id}->($_)), qr/line 2: .*load only original files.*status 1$/s, "refused: $id as $_") foreach "${long}20", "${long}30", '8.8E+15', '8.80000000000002E15';
}

my %of_till = map { $_ => adyen('M1', 'Settled', '49.90', '', 9) =~ s/PSP9/$long$_/r } 26, 30;
like(try_load('adyen', $of_till{26}), qr/status 0$/, 'a line without a payment id');
like(try_load('adyen', $of_till{30}), qr/line 2: .*load only original files.*status 1$/s, 'refused: its reference, rounded up');

payments(qw(AUTHORIZED:PSP1));
my %part = map { $_ => adyen("$long$_", 'Settled', '10.00', '', 1) } 20, 21, 31, 32;
loads('an id may end in 0', 'p1 other amount 1000', 'adyen', $part{20});
like(try_load('adyen', $part{21}), qr/another spelling of PSP1\/${long}20.*status 1$/s, 'refused: the original after its copy');
loads('a file with both shows that they are two', 'p1 other amount 3000', 'adyen', @part{ 20, 21, 31 });
loads('known ids, the next id and another amount are no copies', '', 'adyen', @part{ 20, 32 }, adyen("${long}30", 'Settled', '9.90', '', 1));

#
# Stripe's total, and PayPal
#

payments(qw(AUTHORIZED:py_1));
my @converted = ("$header{stripe},customer_facing_amount,customer_facing_currency" =~ s/,payment_meta.*?\]//r, 'txn_1,2026-11-30,charge,57.00,usd,py_1,49.90,eur');
loads("a converted charge without metadata, --total $_", '', "stripe --period 2026-11-30 2026-11-30 --total $_", @converted) foreach 5700, 4990;
like(try_load('stripe --total 5000', @converted), qr/add up to 4990, or 5700 .* not 5000.*status 1$/s, 'refused: another total');

payments(qw(UNKNOWN UNKNOWN UNKNOWN UNKNOWN));
loads('a success, a denial, a pending payment and one to somebody else', 'p1 theirs only 4990, p2 not captured, p3 unclear, p4 unclear',
	'paypal --period 2026-11-30 2026-12-01 --total 4990',
	(map { "SB,TX$_->[0],$key$_->[0],T0006,2026/11/30 04:00:00 -0800,$_->[1],4990,EUR,$_->[2]" } [qw(1 CR S)], [qw(2 CR D)], [qw(3 CR P)], [qw(4 DR S)]), 'SC,4', 'FF,4');
loads('the success and the pending payment fail later', 'p1 unclear, p2 not captured, p3 not captured, p4 unclear', 'paypal',
	map { "SB,TX$_,$key$_,T0006,2026/11/30 04:00:00 -0800,CR,4990,EUR,D" } 1, 3);
loads("a pending payment without a key may be anybody's", 'p1 unclear, p2 unclear, p3 unclear, p4 unclear', 'paypal', 'SB,TX5,,T0006,2026/11/30 04:00:00 -0800,CR,4990,EUR,P');
loads('a chargeback needs no status', 'p1 unclear, p2 unclear, p3 unclear, p4 unclear', 'paypal', 'SB,TX6,,T1202,2026/11/30 04:00:00 -0800,CR,2600,EUR,');
like(try_load('paypal', $header{paypal}, "SB,TX7,${key}1,T0006,2026/11/30 04:00:00 -0800,CR,4990,EUR,"), qr/the status is missing.*status 1$/s, 'refused: a capture without one');
payments(qw(DECLINED));
like(try_load('paypal', map { s/^(\w+),([^,]*)/$2,$1/r } $header{paypal}, 'SF,EUR,,,,,,,'),
	qr/line 2: if 'SF' is the type of this row, move column 2 back to the front.*status 1$/s, 'refused: a report whose columns were moved');
system_or_bail('cp', 'examples/books/layouts/paypal.toml', "$folder/books/OWN.TOML");
like(try_load('OWN.TOML', $header{paypal}, 'SF,EUR'), qr/status 0$/, "a layout's path may be in capitals");
like(try_load('stripe-checkout', $header{paypal}), qr/is for the Stripe recipe's tables.*status 1$/s,
	"refused: the recipe's layout");
like(try_load('own.txt', $header{paypal}),
	qr/layout own.txt: it must be one of adyen, default, paypal, stripe, stripe-checkout, or a path.*status 1$/s,
	'refused: an unknown layout');
loads('a whole settlement report', '1AB23456CD0000002 theirs only 1200, p1 theirs only 5000', 'paypal --total 6200', 'RH', split /\n/, slurp_file("$folder/settlement-paypal.csv"));

#
# The books of each release
#

my $sample = 'bela ours only, chen other amount 21000, dana theirs only 4990, emil not captured, fay theirs only 4990';
my $day = './reconcile settlement.csv --period 2026-11-30 2026-12-01 --total 40960';
my $definition = sub { return join "\n", sort grep { !/^\\|^--/ } split /\n/, run_in('/', 'pg_dump --schema-only --schema books') };
my $today = $definition->();
my %first_load = ('0.2.0' => 'psql -f compare.sql <settlement.csv', '0.3.0' => $day, '0.5.0' => $day);

foreach my $version (sort keys %first_load)
{
	new_books($release{$version}, $first_load{$version});
	my $refusal = run_in("$folder/books", "cp $release{$version}/settlement.csv . && $day");
	my ($remedy) = $refusal =~ /outdated: as their owner, run (.*)\nstatus 1$/;
	ok($remedy, "$version: reconcile refuses them, and says what to run") or diag $refusal;
	like(run_in("$folder/books", "$remedy && $day"), qr/status 0$/, "$version: after that, a file loads");
	is(queue(), $sample, "$version: with the same differences");
	is($definition->(), $today, "$version: the books are as new ones");
}

new_books($release{'0.15.0'}, $day);
like(run_in("$folder/books", "cp $release{'0.15.0'}/settlement.csv . && $day"), qr/status 0$/,
	'0.15.0: a file loads without an update');
is(queue(), $sample, '0.15.0: with the same differences');
like(repair("acquirer_ref = 'acq-4'"), qr/theirs only: checked\nstatus 0$/, '0.15.0: which can be repaired');

new_books($release{'0.3.0'}, 'true');
payments(qw(AUTHORIZED:py_1 AUTHORIZED:PSP2));
my @failed = (stripe('txn_1', 'charge', '49.90', 1), stripe('fail_1', 'charge_failure', '-49.90', 1));
run_in($release{'0.3.0'}, './reconcile --layout stripe ' . save('stripe', @failed));
run_in($release{'0.3.0'}, './reconcile --layout adyen ' . save('adyen', adyen('M1', 'Settled', '49.90', '', 2)));
is(value(q{SELECT count(*) FROM books.comparison WHERE result = 'matched'}), 2, '0.3.0 takes a failed debit for matched');
like(run_in("$folder/books", 'psql -f schema.sql'), qr/status 0$/, 'schema.sql updates those books');
loads('its capture, which has no id, is replaced', '', 'adyen', adyen('M1', 'Settled', '49.90', '', 2));
loads('loaded again, the failure counts', 'p1 ours only 0', 'stripe', @failed);
is(value('SELECT string_agg(kind, $$ $$) FROM books.movement'), 'reversal', 'and is stored once');

value('SET client_min_messages = warning; DROP SCHEMA books CASCADE');
like(run_in("$folder/books", $day), qr/missing or outdated.*schema.sql\nstatus 1$/, 'refused: a database without books');

$node->stop;
done_testing;
