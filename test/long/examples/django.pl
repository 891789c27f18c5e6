# examples/django and the Python package: the example's own tests, which publish nothing, and then the service itself.
# The README's commands set it up: a superuser's give the extension, and an administrator's the plain SQL install.
#
# needs: kafka python
# forms: extension plain

use strict;
use warnings FATAL => 'all';

use Cwd qw(getcwd);
use HTTP::Tiny;
use IPC::Run ();
use PostgreSQL::Test::Utils;
use Test::More;

use Idem::Cluster;
use Idem::Consumer;
use Idem::Kafka;
use Idem::Readme;
use Idem::Shop ();
use Idem::Wait;

my $python = (Idem::Shop::library('python') // die 'no Python libraries') . '/bin/python';
my $topic = 'payments.payment-authorized';
my $kafka = Idem::Kafka->new;
$kafka->create_topic($topic, 1);
my $node = Idem::Cluster->start_new('main', kafka => $kafka, databases => '*', extension => 0, conf => "fsync = off\n");
my ($bank, $port) = map { PostgreSQL::Test::Cluster::get_free_port() } 1, 2;
local @ENV{qw(PGHOST PGPORT PYTHONPATH BANK_URL)} = ($node->host, $node->port, getcwd() . '/clients/python', "http://127.0.0.1:$bank");

sub manage
{
	my ($role, @arguments) = @_;

	return [ 'env', "PGUSER=courses_$role", $python, 'examples/django/manage.py', @arguments ];
}

# Runs commands in the example's folder, with the tests' libraries in place of a new venv.
sub follow
{
	my ($commands, $name) = @_;
	my $script = qq{cd examples/django; python() { "$python" "\$@"; }\n} . $commands =~ s/^.*(?:venv|pip install).*\n//mgr;
	my $said;

	ok(IPC::Run::run([ qw(bash -e -o pipefail -c), $script ], '<', \undef, '>&', \$said), $name) or diag $said;
	return $said;
}

my ($set_up, $test) = map { example_commands('django', $_) } 'Set up', 'Test';
if ($node->{plain})
{
	$node->value('CREATE ROLE admin LOGIN CREATEROLE CREATEDB');
	# One database has idem before its migration, which must still grant the consumer's rights.
	$set_up =~ s/^(?=.*--database enrollment)/python -m idem sql | psql -U courses_owner -d courses_enrollment -v ON_ERROR_STOP=1\n/m or die 'no such command';
	follow("export PGUSER=admin\n$set_up", 'an administrator sets it up');
	is($node->safe_psql('courses_enrollment', q{SELECT has_schema_privilege('courses_enrollment', 'idem', 'USAGE')}), 't', 'an install by hand gets its rights too');
}
else
{
	$node->set_up('postgres', 'examples/django/setup.sql');
	follow($set_up =~ s/^.*setup\.sql\n//mr, 'the owner migrates');
	$test =~ s/^.*mark_for_tests.*\n//m;
}
my $form = q{SELECT (SELECT count(*) FROM pg_extension WHERE extname = 'idem'), nspowner::regrole = 'courses_owner'::regrole,
	(SELECT max(name) FROM django_migrations) FROM pg_namespace WHERE nspname = 'idem'};
is($node->value($form, "courses_$_"), $node->{plain} ? '0|t|0002_idem' : '1|f|0002_idem', "$_ has that form of idem") foreach qw(payments enrollment);
like(follow($test =~ s/manage\.py test/$& --keepdb/r, 'manage.py test passes'), qr/^Ran \d\d tests/m, 'and finds the tests');

my $clone = 'test_courses_payments';
my $marks = "SELECT count(*) FROM idem.paused WHERE reason = 'tests'";
is($node->safe_psql($clone, $marks), 1, 'a clone inherits the mark');
$node->safe_psql($clone, "SELECT outbox_emit('$topic', 'test', 'test', '{}')");
IPC::Run::run([ 'pg_dump', 'courses_template' ], '>', \my $dump) or die 'pg_dump failed';
$node->safe_psql('postgres', $dump);
is($node->value($marks), $node->{plain} ? 1 : 0, 'a dump omits it, unless it is of the plain SQL install');

if ($node->{plain})
{
	$node->value("GRANT $_ TO idem_owner") foreach qw(courses_owner courses_test);
	$node->start_relay($_) foreach $clone, 'courses_payments';
	$node->wait_state('paused', $clone);
}
my $log = "$PostgreSQL::Test::Utils::log_path/django_programs.log";
my $http = HTTP::Tiny->new(no_proxy => '127.0.0.1');

sub start
{
	my ($command) = @_;

	return IPC::Run::start([ qw(setpriv --pdeathsig KILL), @$command ], '<', \undef, '>>', $log, '2>&1');
}

sub pay
{
	my ($key) = @_;

	return $http->post("http://127.0.0.1:$port/payments", {
		headers => { Authorization => 'Bearer token-of-bela', 'Idempotency-Key' => $key },
		content => '{"offering_id": "sql-101", "amount_cents": 4990, "currency": "EUR", "payment_method_token": "tok_1"}' });
}

my @programs = map { start($_) }
  [ $python, 'examples/acquirer', '--port', $bank ], manage(qw(payments runserver --noreload), $port), manage(qw(enrollment enroll), $kafka->brokers);
wait_until('a payment', sub { my $answer = pay('live'); return ($answer->{status} == 201, $answer->{content}) });
wait_until('its seat', sub { $node->safe_psql('courses_enrollment', 'SELECT principal_id FROM courses_seat') eq 'bela' });
command_ok(manage(qw(payments sweep)), 'the service role may sweep');
like($http->get("$ENV{BANK_URL}/control")->{content}, qr/"captures": 1,/, 'the bank has charged once');
is($http->post("$ENV{BANK_URL}/captures", { content => '[' x 30_000 . ']' x 30_000 })->{status}, 400, 'httpjson refuses deep JSON');
my @records = read_topic($kafka, $topic);
is(scalar @records, 1, 'Kafka has the live event, and none from the tests');
is($node->safe_psql($clone, 'SELECT bool_and(published_at IS NULL) FROM idem.outbox'), 't', 'those stay in their outbox');

sub set_reply
{
	my ($reply) = @_;

	return $http->put("$ENV{BANK_URL}/control", { content => qq({"reply": "$reply"}) })->{success} || die 'the bank is away';
}

set_reply('drop');
is(pay('abandoned')->{status}, 503, "the bank's answer is lost, and the client gives up");
is($node->value(q{SELECT dedup_until <= now() + '5 min' FROM idem.idempotency WHERE idempotency_key = 'abandoned'}, 'courses_payments'),
	't', 'it is repeated only for minutes');
set_reply('at once');
my $worker = start(manage(qw(payments work)));
wait_until('work finishes the payment', sub { $node->safe_psql('courses_payments', "SELECT count(*) FROM courses_payment WHERE state = 'AUTHORIZED'") == 2 });
like($http->get("$ENV{BANK_URL}/control")->{content}, qr/"captures": 2,/, 'work makes no second charge for it');
$worker->signal('TERM');
ok($worker->finish, 'and exits with 0 at SIGTERM');

# Two payments become UNKNOWN, and the provider's list has one of them.
set_reply('drop');
pay($_) foreach qw(listed unlisted);
my $call_key = $node->value(<<'END', 'courses_payments') =~ s/.*\n//sr;
SELECT idem_mark_unknown(principal_id, idempotency_key, attempt) FROM idem.idempotency WHERE state = 'IN_PROGRESS';
UPDATE idem.idempotency SET call_started_at = call_started_at - interval '1 h', call_deadline = call_deadline - interval '1 h' WHERE state = 'UNKNOWN';
SELECT context ->> 'call_key' FROM idem.unresolved WHERE idempotency_key = 'listed';
END
my $folder = PostgreSQL::Test::Utils::tempdir();
my ($command) = blocks('Settle UNKNOWN records');
append_to_file("$folder/settle_unknown.py", (blocks('Settle UNKNOWN records', 'python'))[0] =~ s{captures\.csv}{$folder/captures.csv}r);
append_to_file("$folder/captures.csv", "\xef\xbb\xbfidempotency_key,status,acquirer_ref\r\n$call_key,approved,ch_1\r\n");
follow("export PGUSER=courses_payments PYTHONPATH=\$PYTHONPATH:$folder\n$command$command", 'an operator reconciles them, twice');
my $trace = "FROM idem_trace('bela') WHERE idempotency_key LIKE '%listed'";
is($node->value("SELECT idempotency_key, state, response_status, topic $trace", 'courses_payments'),
	"listed|COMPLETED|201|$topic\nunlisted|UNKNOWN|202|", 'the one in the list has its response and one event');
my $event = $node->value("SELECT event_id $trace AND event_id IS NOT NULL", 'courses_payments');
wait_until('which is applied', sub { $node->value("SELECT state FROM idem_trace_event('$event')", 'courses_enrollment') eq 'applied' });
$_->kill_kill foreach @programs;

done_testing();
