# The examples' repairs hold for the attempt that was checked.  If the call has been sent again since, they change nothing.
#
# needs: psycopg
# forms: extension
# release: plain

use strict;
use warnings FATAL => 'all';

use IPC::Run ();
use PostgreSQL::Test::Utils;
use Test::More;

use Idem::Cluster;
use Idem::Wait;

my $node = Idem::Cluster->start_new('main', preload => 0, extension => 0, conf => "fsync = off\n");
my $folder = PostgreSQL::Test::Utils::tempdir('repairs');
system_or_bail('cp', '-R', (map { "examples/$_" } qw(resolve settlement.py refund books lib)), $folder);
local @ENV{qw(PGHOST PGPORT)} = ($node->host, $node->port);

# Starts a command in a folder and with a database.  It collects all that is printed, with the exit status.
sub begin
{
	my ($where, $database, $command, $said) = @_;

	return IPC::Run::start([ 'bash', '-c', "cd $folder/$where; export PGDATABASE=$database; $command; echo status \$?" ], '<', \undef, '>&', $said);
}

sub run_in
{
	my ($where, $database, $command) = @_;

	begin($where, $database, $command, \my $said)->finish;
	return $said;
}

# A worker makes the due call and gets no answer.  Then so much time passes that an operator may settle it.
sub lose_answer
{
	my ($operation) = @_;

	return <<"END";
SELECT idem_before_call(principal_id, idempotency_key, attempt, '1 hour'), idem_mark_unknown(principal_id, idempotency_key, attempt, 'timeout')
FROM idem_claim_stale('$operation');
UPDATE idem.idempotency SET call_deadline = now() - interval '1 hour' WHERE call_deadline > now();
END
}

sub send_again
{
	my ($principal, $operation) = @_;

	return <<"END" . lose_answer($operation);
SELECT idem_retry(principal_id, idempotency_key, until => since + '1 us', evidence => '"a colleague has checked"')
FROM idem.unresolved WHERE principal_id = '$principal';
END
}

sub set_up
{
	my ($example) = @_;

	$node->value("CREATE DATABASE $example");
	$node->install($example);
	return like(run_in($example, $example, 'psql -f setup.sql'), qr/status 0$/, "$example is set up");
}

sub payment_of
{
	my ($principal) = @_;

	return $node->value(<<"END", 'books');
SELECT p.state, r.state FROM payments.payment AS p JOIN idem.idempotency AS r USING (principal_id, idempotency_key) WHERE principal_id = '$principal'
END
}

#
# books.  Emil's payment is UNKNOWN, and not in the file.
#

set_up('books');
run_in('books', 'books', './reconcile settlement.csv --period 2026-11-30 2026-12-01 --total 40960');
my $difference = $node->value(q{SELECT difference FROM books.difference WHERE result = 'not captured'}, 'books');
my $repair = "psql -v difference=$difference -v decision=checked -f repair.sql";

my $holder = $node->session('books');
$holder->query(q{BEGIN; SELECT FROM payments.payment WHERE principal_id = 'emil' FOR UPDATE});
my $repairing = begin('books', 'books', $repair, \my $said);
wait_until('the repair has read the books', sub { $repairing->pump_nb; return $node->value('SELECT count(*) FROM pg_locks WHERE NOT granted') });
$node->value(send_again('emil', 'payment'), 'books');
$holder->query('ROLLBACK');
$holder->quit;
$repairing->finish;
like($said, qr/idempotency_key must not be null.*status 3$/s, 'books: a repair fails if the call is sent again meanwhile');
is(payment_of('emil'), 'UNKNOWN|UNKNOWN', 'books: and declines nothing');
like(run_in('books', 'books', $repair), qr/no such difference.*status 3$/s, 'books: a file that is older than the last attempt settles nothing');

#
# resolve, on the same payments
#

sub resolve { my ($arguments) = @_; return run_in('.', 'books', "./resolve --database dbname=books $arguments") }
sub listed_attempt { return (resolve('') =~ /^dana .* attempt (\d+)$/m)[0] // 'none' }

my $checked = listed_attempt();
$node->value(send_again('dana', 'payment'), 'books');
like(resolve("dana key-1 not_applied --evidence searched --attempt $checked"), qr/is not the latest.*status 1$/s, 'resolve: an earlier attempt is refused');
is(payment_of('dana'), 'UNKNOWN|UNKNOWN', 'resolve: and nothing changes');
resolve('dana key-1 completed --acquirer-ref acq-4 --evidence searched --attempt ' . listed_attempt());
is(payment_of('dana'), 'AUTHORIZED|COMPLETED', 'resolve: the listed attempt is settled');
$node->value(send_again('emil', 'payment'), 'books');
like(resolve('emil key-1 not_applied --evidence searched'), qr/^warning: this payment was sent again/m, 'resolve: without --attempt, it warns of a repeat');
is(payment_of('emil'), 'DECLINED|COMPLETED', 'resolve: and settles the latest attempt');

#
# refund.  The mail is sent again right after the mailer has looked into the mail service's log.
#

set_up('refund');
$node->value(q{SELECT payments.write_mail('payment-1', 'Hello.');} . lose_answer('mail'), 'refund');
append_to_file("$folder/refund/send-again.sql", send_again('refund', 'mail'));
append_to_file("$folder/refund/outside.py", <<'END');
def has_sent(mail):
    os.system('psql -f send-again.sql')
    return False
END
like(run_in('refund', 'refund', './mailer'), qr/idempotency_key must not be null.*status 1$/s, 'mailer: it fails');
is($node->value('SELECT state, generation FROM payments.mail', 'refund'), 'PENDING|1', 'mailer: and writes no second mail');

$node->stop;
done_testing;
