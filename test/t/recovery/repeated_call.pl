# An asynchronous standby misses a payment whose event is in Kafka, and takes over.  The client's retry at
# examples/payments is charged once and emits a second event, which examples/enrollment takes for no second payment.
#
# needs: kafka psycopg
# forms: extension plain

use strict;
use warnings FATAL => 'all';

use Digest::SHA qw(sha256_hex);
use HTTP::Tiny;
use IPC::Run ();
use JSON::PP qw(decode_json encode_json);
use List::Util qw(uniq);
use PostgreSQL::Test::Cluster;
use PostgreSQL::Test::Utils;
use Test::More;

use Idem::Cluster;
use Idem::Consumer;
use Idem::Kafka;
use Idem::Wait;

my $TOPIC = 'payments.payment-authorized';
my %PURCHASE = (offering_id => 'sql-101', amount_cents => 4990, currency => 'EUR', payment_method_token => 'tok_1');

my $kafka = Idem::Kafka->new;
$kafka->create_topic($TOPIC, 1);
my $primary = Idem::Cluster->start_new('primary', kafka => $kafka,
	conf => "wal_level = replica\nmax_wal_senders = 4\n");
$primary->safe_psql('postgres', slurp_file('examples/payments.sql'));
$primary->backup('b');
my $standby = Idem::Cluster->new('standby');
$standby->init_from_backup($primary, 'b', has_streaming => 1);
$standby->start;

my $servers = sprintf 'dbname=postgres host=%s,%s port=%d,%d',
  $primary->host, $standby->host, $primary->port, $standby->port;
if ($primary->{plain})
{
	$primary->stop_relay('postgres');
	$primary->start_relay('postgres', '--dbname', "$servers user='idem relay'");
}

my ($bank, $port) = map { PostgreSQL::Test::Cluster::get_free_port() } 1, 2;
my $http = HTTP::Tiny->new(no_proxy => '127.0.0.1', timeout => $Idem::Wait::deadline);

sub start
{
	my ($name, @arguments) = @_;

	return IPC::Run::start([ qw(setpriv --pdeathsig KILL python3 -B), "examples/$name", @arguments ],
		'<', \undef, '>', "$PostgreSQL::Test::Utils::log_path/repeated_call_$name.log", '2>&1');
}

sub post
{
	my ($key) = @_;
	my %headers = (Authorization => 'Bearer token-of-asha', 'Idempotency-Key' => $key);

	return $http->post("http://127.0.0.1:$port/payments", { headers => \%headers, content => encode_json(\%PURCHASE) });
}

# Retries as a client does, and returns the payment's id.
sub pay
{
	my ($key) = @_;

	return wait_until("$key is paid", sub {
		my $answer = post($key);
		return ($answer->{status} == 201 && decode_json($answer->{content})->{payment_id}, $answer->{content});
	});
}

sub bank { return decode_json($http->get("http://127.0.0.1:$bank/control")->{content}) }

my @programs = (
	start('acquirer', '--port', $bank),
	start('payments', '--port', $port, '--acquirer', "http://127.0.0.1:$bank", '--call-timeout', 120,
		'--database', "$servers user=payments_service target_session_attrs=read-write"));

$primary->wait_for_catchup($standby, 'replay', $primary->lsn('insert'));
$standby->stop;
my $lost = pay('key-1');
$primary->wait_published;
$primary->crash;
$standby->start;
$standby->promote;
is($standby->value('SELECT count(*) FROM payments.payment'), 0, 'the failover has lost the payment');

my $repeated = pay('key-1');
$standby->wait_published;
isnt($repeated, $lost, 'the retry has a new resource_id');
is_deeply([ @{ bank() }{qw(calls captures)} ], [ 2, 1 ], 'the bank is called twice, and charges once');

my @records = read_topic($kafka, $TOPIC);
my %event = map { scalar header($_, 'ce_id') => decode_json($_->{value}) } @records;
my $call_key = bank()->{calls_by_key}[0]{key};
is_deeply([ sort map { $_->{payment_id} } values %event ], [ sort $lost, $repeated ], 'Kafka has two events');
is_deeply([ uniq map { $_->{call_id} } values %event ], [ sha256_hex($call_key) ], 'with the same call id');
unlike(encode_json(\@records), qr/$call_key/, 'and without the call key');

$standby->value('CREATE DATABASE enrollment');
my $enrollment_sql = slurp_file('examples/enrollment.sql');
$standby->safe_psql('enrollment', ($primary->{plain} ? $primary->plain_sql : '') . $enrollment_sql);
push @programs, start('enrollment', '--brokers', $kafka->brokers, '--group', "enrollment-$$",
	'--database', $standby->connstr('enrollment') . ' user=enrollment_service');

# The payments that have a seat, and those that get a refund, once the consumer has applied that many events.
sub seats_and_refunds
{
	my ($events) = @_;

	wait_until("$events events are applied", sub {
		my $seen = $standby->value('SELECT count(*) FROM idem.inbox', 'enrollment');
		return ($seen == $events, $seen);
	});
	return [ map { $standby->value("SELECT payment_id FROM enrollment.$_", 'enrollment') } qw(seat refund) ];
}

is_deeply(seats_and_refunds(2), [ $lost, '' ], 'the consumer gives one seat, and refunds nothing');

my $another = pay('key-2');
is_deeply(seats_and_refunds(3), [ $lost, $another ], 'a real second payment is still refunded');

# This charge would have the call id of the first, so the consumer would keep the money.
$standby->value(q{DELETE FROM idem.idempotency WHERE idempotency_key = 'key-1'});
$http->put("http://127.0.0.1:$bank/control", { content => '{"deduplicate": false}' })->{success} or die 'no bank';
is(post('key-1')->{status}, 500, 'a retry fails once idem and the bank have forgotten its key');
is(bank()->{captures}, 2, 'and is not charged');

$_->kill_kill foreach @programs;
$standby->stop;
done_testing;
