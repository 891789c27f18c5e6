# examples/books compares the tables of the Stripe recipe with Stripe's report, by the commands of its README.
#
# needs: psycopg
# forms: extension

use strict;
use warnings FATAL => 'all';

use IPC::Run ();
use PostgreSQL::Test::Utils;
use Test::More;

use Idem::Cluster;
use Idem::Readme;

my $heading = 'With the Stripe recipe';
my ($reconcile, $decide) = example_commands('books', $heading);
my $header = listing_of('examples/books/README.md', $heading, 'text');
my $folder = PostgreSQL::Test::Utils::tempdir('books');
system_or_bail('cp', '-R', 'examples/books', 'examples/lib', $folder);
my $node = Idem::Cluster->start_new('main', conf => "fsync = off\n");
local @ENV{qw(PGHOST PGPORT PGDATABASE PGTZ)} = ($node->host, $node->port, 'postgres', 'Pacific/Kiritimati');

# Returns all that the commands print, with the exit status of the last one.
sub run
{
	my ($commands) = @_;

	IPC::Run::run([ 'bash', '-c', "cd $folder/books\n$commands\necho status \$?" ], '<', \undef, '>&', \my $said);
	return $said;
}

sub save_report
{
	my @lines = @_;

	unlink "$folder/books/report.csv";
	return append_to_file("$folder/books/report.csv", join '', @lines);
}

# A line of the report.  The balance is in euros.
sub line
{
	my ($day, $category, $id, $name, $gross, $charged) = @_;

	return "2026-$day 23:30:00,$category,$id,pi_$name,$gross,eur," . ($charged // "$gross,eur") . "\n";
}

# The differences that reconcile has printed, each as "name of the intent: result ours theirs".
sub differences
{
	my ($said) = @_;
	my ($table) = $said =~ /^difference\t.*?\n(.*)^\nstatus 0\n\z/ms or return [$said];
	my @rows = map { [ split /\t/, $_, -1 ] } split /\n/, $table;

	return [ sort map { ($_->[0] =~ /pi_(\w+)/ ? $1 : '-') . ": $_->[1] $_->[2]$_->[3]/$_->[4]$_->[5]" } @rows ];
}

sub pay
{
	my ($name, $state, $amount, $currency, $day) = @_;

	($amount, $currency, $day) = ($amount // 4990, $currency // 'eur', $day // '11-30');
	return $node->value(<<"END");
INSERT INTO orders (order_id, customer, amount, currency) VALUES (md5('$name')::uuid, 1, $amount, '$currency');
INSERT INTO payment (payment_id, call_key, state, order_id, intent, created_at, amount, currency)
VALUES (md5('$name')::uuid, md5('$name'), '$state', md5('$name')::uuid, 'pi_$name',
	'2026-$day 23:00Z', $amount, '$currency')
END
}

sub refund
{
	my ($name, $id, $amount, $state, $made, $changed) = @_;

	$changed //= $made;
	return $node->value(<<"END");
INSERT INTO refund (payment_id, key, amount, state, stripe_id, created_at, changed_at)
VALUES (md5('$name')::uuid, '$id', $amount, '$state', '$id', '2026-$made 23:30Z', '2026-$changed 23:30Z')
END
}

sub copied
{
	my ($name, $disputed, $when) = @_;

	return $node->value("UPDATE payment SET disputed = $disputed, copied_at = $when WHERE intent = 'pi_$name'");
}

sub decide
{
	my ($condition) = @_;

	local $ENV{difference} = $node->value("SELECT difference FROM books.difference WHERE $condition");
	return run($decide);
}

like(run('psql -f schema.sql'), qr/neither payments.payment nor the tables.*status 3$/s,
	'refused: a database without payments');
is($node->value(q{SELECT to_regnamespace('books')}), '', 'which stays without books');

$node->value('CREATE ROLE shop_app');
$node->value(slurp_file('examples/recipes/stripe-checkout/schema.sql'));

#
# The first report
#

my @report = ($header, "2026-11-30 03:00:00,fee,,,-2.00,eur,,\n");
foreach my $name (qw(refunds failures late disputes))
{
	pay($name, 'succeeded');
	push @report, line('11-30', 'charge', "ch_$name", $name, '49.90');
}
foreach my $case ([ 'usd', 5800, '58.00' ], [ 'jpy', 8000, '8000' ],
	[ 'isk', 700_000, '7000' ], [ 'mga', 9000, '9000' ])
{
	my ($currency, $amount, $shown) = @$case;

	pay($currency, 'refunded', $amount, $currency);
	refund($currency, "re_$currency", $amount, 'made', '11-30');
	push @report, line('11-30', 'charge', "ch_$currency", $currency, '20.00', "$shown,$currency"),
	  line('11-30', 'refund', "re_$currency", $currency, '-20.10', "-$shown,$currency");
}
pay('missing', 'succeeded');
pay('tomorrow', 'succeeded', 4990, 'eur', '12-01');
pay('declined', 'declined');
pay('refused', 'declined');
pay('open', 'requires_action');
pay('twice', 'succeeded', 1000);
push @report, (map { line('11-30', 'charge', "ch_$_", $_, '49.90') } qw(declined open)),
  (map { line('11-30', 'charge', "ch_$_", 'twice', '10.00') } 1, 2),
  line('12-01', 'charge', 'ch_foreign', 'foreign', '10.20');

# Each refund has an amount of its own, so that no sum can hide it.
refund('refunds', 're_same', 100, 'made', '11-30');
refund('refunds', 're_unbooked', 200, 'made', '11-30');
refund('refunds', 're_other', 300, 'made', '11-30');
$node->value(q{INSERT INTO refund (payment_id, key, amount, state)
	VALUES (md5('refunds')::uuid, 'part:1', 500, 'due')});
push @report, map { line('11-30', 'refund', "re_$_->[0]", 'refunds', $_->[1]) } [qw(same -1.00)], [qw(other -3.01)],
  [qw(unknown -2.00)];

refund('failures', 're_known', 100, 'failed', '11-30');
refund('failures', 're_missed', 200, 'made', '11-30');
refund('failures', 're_paid', 300, 'failed', '11-30');
refund('failures', 're_cancelled', 400, 'failed', '11-30');
push @report, (map { line('11-30', 'refund', "re_$_->[0]", 'failures', $_->[1]) } [qw(known -1.00)], [qw(missed -2.00)],
  [qw(paid -3.00)], [qw(unseen -5.00)]),
  line('12-01', 'refund_failure', 're_known', 'failures', '1.00', ',') =~ s/pi_failures//r,
  line('12-01', 'refund_failure', 're_missed', 'failures', '2.00'),
  line('12-01', 'refund_failure', 're_unseen', 'failures', '5.00', '-5.00,eur');

refund('late', 're_new', 100, 'made', '12-02');
refund('late', 're_lost', 200, 'made', '12-01');
refund('late', 're_fails', 300, 'failed', '11-30', '12-02');
push @report, line('11-30', 'refund', 're_fails', 'late', '-3.00');

copied('late', 4990, q{'2026-12-02 12:00Z'});
copied('usd', 5800, q{'2026-11-30 23:40Z'});
push @report, line('11-30', 'dispute', 'du_unseen', 'disputes', '-49.90'),
  line('11-30', 'dispute', 'du_usd', 'usd', '-20.20', '-58.00,usd'),
  line('11-30', 'dispute', 'du_won', 'jpy', '-20.20', '-8000,jpy'),
  line('12-01', 'dispute_reversal', 'du_won', 'jpy', '20.20', ',');

my @expected = (
	'declined: theirs only /4990EUR',
	'disputes: disputes differ 0EUR/4990EUR',
	'failures: refund failed /0EUR',
	'failures: refund failed 200EUR/0EUR',
	'failures: refund theirs only 0EUR/300EUR',
	'foreign: theirs only /1020EUR',
	'missing: ours only 4990EUR/',
	'open: theirs only 4990EUR/4990EUR',
	'refunds: refund other amount 300EUR/301EUR',
	'refunds: refund ours only 200EUR/',
	'refunds: refund theirs only /200EUR',
	'twice: other amount 1000EUR/2000EUR');
save_report(@report);
is_deeply(differences(run($reconcile)), \@expected,
	"the README's commands print the differences, and nothing that is newer than the report");
is_deeply(differences(run($reconcile)), \@expected, 'and the same again');

#
# Reports that don't fit
#

my $stored = 'SELECT (SELECT count(*) FROM books.capture), count(*) FROM books.movement';
my $before = $node->value($stored);
like(run('./reconcile report.csv --layout stripe'), qr/the Stripe recipe's: leave out --layout.*status 1$/s,
	'refused: the layout for charge ids');
foreach my $column (qw(payment_intent_id source_id customer_facing_amount))
{
	save_report($header =~ s/$column/note/r, line('12-01', 'charge', 'ch_3', 'third', '1.00'));
	like(run('./reconcile report.csv'), qr/found no header with $column\nstatus 1$/,
		"refused: a report without $column");
}
is($node->value($stored), $before, 'they have loaded nothing');

#
# Later reports
#

save_report($header, line('12-04', 'fee', '', '', '-1.00', ','));
is_deeply(differences(run('./reconcile report.csv --period 2026-12-03 2026-12-04 --total 0')),
	[ grep { !/^(missing|disputes)|ours only|only 0EUR/ } @expected ],
		'while a report is missing, only what the others have is a difference');
save_report($header, line('12-02', 'charge', 'ch_tomorrow', 'tomorrow', '49.90'),
	line('12-02', 'refund', 're_new', 'late', '-1.00'),
	line('12-02', 'refund_failure', 're_fails', 'late', '3.00'));
is_deeply(differences(run('./reconcile report.csv --period 2026-12-02 2026-12-02 --total 4990')),
	[ sort @expected, 'late: disputes differ 4990EUR/0', 'late: refund ours only 200EUR/' ],
		'then the newer rows are compared too');

#
# Repairs
#

my $tables = 'SELECT p::text FROM payment AS p UNION ALL SELECT r::text FROM refund AS r ORDER BY 1';
$before = $node->value($tables);
like(decide(q{acquirer_ref = 'pi_open'}), qr/is still open: run the recipe's workers.*status 3$/s,
	'refused: a repair of an open payment');
like(decide("difference ~ '$_'"), qr/call its copy_ledger for pi_.*status 3$/s, "refused: a repair of $_")
  foreach qw(re_missed re_unknown re_unbooked pi_disputes);
is($node->value('SELECT count(*) FROM books.correction'), 0, 'a refusal decides nothing');
like(decide("acquirer_ref = 'pi_$_'"), qr/only: refunded in the Dashboard\nstatus 0$/, "a decision about the $_ charge")
	foreach qw(declined foreign missing);
is($node->value($tables), $before, "the recipe's tables are as they were");
is($node->value('SELECT count(*) FROM idem.outbox'), 0, 'and no event is written');

$node->value(q{UPDATE refund SET state = 'failed', changed_at = now() WHERE stripe_id = 're_missed'});
copied('refunds', 0, 'now()');
like(decide(q{difference ~ 're_unbooked'}), qr/status 0$/,
	'a difference that outlasts a look at Stripe can be decided');
is($node->value(q{SELECT count(*) FROM books.difference
	WHERE difference ~ 'declined|foreign|missing|re_missed|re_unbooked'}), 0,
	'what is decided, or what the recipe has caught up with, leaves the queue');
save_report($header, line('12-05', 'refund', 're_unbooked', 'refunds', '-2.00'),
	line('12-05', 'refund_failure', 're_unbooked', 'refunds', '2.00'));
like(run('./reconcile report.csv'), qr/re_unbooked:0\trefund failed/,
	'a refund that fails after a decision is queued again');

save_report($header, map { "2026-12-05,$_,eur,,\n" } 'refund_failure,,,7.00', 'refund_failure,,,8.00',
	'dispute,du_9,,-9.00');
is_deeply([ grep { /^-/ } @{ differences(run('./reconcile report.csv')) } ],
	[ '-: disputes differ /900EUR', ('-: refund failed /0EUR') x 2 ], 'a line that names no payment is a difference');

$node->stop;
done_testing;
