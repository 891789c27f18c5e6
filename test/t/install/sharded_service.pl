# The listings of docs/shards.md as one service, on a shard of each form.  A tenant moves under load, with retries, a
# scheduled call, a payment under way, a held message and a killed consumer.  With IDEM_LONG it moves four times.
#
# needs: kafka python audit relay
# forms: both
# release: both:long

use strict;
use warnings FATAL => 'all';

use IPC::Run ();
use List::Util qw(uniq);
use PostgreSQL::Test::Utils;
use Test::More;

use Idem::Cluster;
use Idem::Kafka;
use Idem::Readme;
use Idem::Shop qw(library);
use Idem::Wait;

my $python = (library('python') // die 'no Python libraries') . '/bin/python';
my $folder = PostgreSQL::Test::Utils::tempdir();
my $log = "$PostgreSQL::Test::Utils::log_path/sharded_service_programs.log";
my @steps = blocks('Move a tenant', 'sql');
my ($by_prefix, $by_name) = blocks('Move a tenant', 'psql');
system_or_bail('cp', glob('examples/move-tenant/*.sql'), $folder);

my $kafka = Idem::Kafka->new;
# The tenants a and b get different partitions.
$kafka->create_topic('shop.orders', 3);
my ($east, $west) = map { Idem::Cluster->start_new($_, kafka => $kafka, plain => $_ eq 'west') } qw(east west);
my %operator = map { $_->name => $_->session } $east, $west;
$operator{west}->query('SET SESSION AUTHORIZATION idem_owner');
$_->query(join '', "\\cd $folder\n", blocks('Refuse tenants of other shards', 'sql'), <<'END') for values %operator;
CREATE TABLE effects (kind text, tenant text, key text, at timestamptz DEFAULT clock_timestamp());
END
$east->value(q{INSERT INTO tenants VALUES ('a'), ('b')});
$east->value('CREATE DATABASE router');
my $router = $east->session('router');
$router->query(q{CREATE TABLE routes (tenant, shard) AS VALUES ('a', 'east'), ('b', 'east');
	CREATE TABLE ledger (key text); CREATE TABLE broken (key text)});

local @ENV{qw(EAST WEST ROUTER)} = ($east->connstr('postgres'), $west->connstr('postgres'), $east->connstr('router'));
local @ENV{qw(BROKERS VIEW)} = ($kafka->brokers, blocks('Choose a shard in Django', 'python'));
local $ENV{PYTHONPATH} = 'clients/python:test/support/consumers/shards';

sub start
{
	my @arguments = @_;
	my %program;

	$program{process} = IPC::Run::start([ qw(setpriv --pdeathsig KILL), $python, '-B', @arguments ],
		'<', '/dev/null', '>', \$program{output}, '2>>', $log);
	return \%program;
}

# Returns what the program has printed.
sub finish
{
	my ($program, $signal) = @_;

	$program->{process}->signal($signal) if $signal;
	$program->{process}->finish or die "a program has failed: see $log";
	return $program->{output};
}

sub shop { my @arguments = @_; return start(qw(-m shop), @arguments) }
sub start_consumer { return start('-c', blocks("Route a consumer's messages", 'python')) }
sub step { my ($number, $shard) = @_; return $operator{ $shard->name }->query($steps[ $number - 1 ]) }

sub choose
{
	my ($tenant, $condition) = @_;

	$_->query("\\set tenant '$tenant'\n$condition") for values %operator;
	return;
}

# The keys of a tenant's effects on both shards, oldest first.
sub effects
{
	my ($kind, $tenant) = @_;
	my $query = "SELECT key, extract(epoch FROM at) AS at FROM effects WHERE kind = '$kind' AND tenant = '$tenant'";

	return map { $_->{key} } sort { $a->{at} <=> $b->{at} } map { $_->rows($query) } $east, $west;
}

sub wait_credited
{
	my ($tenant, $key) = @_;

	return wait_until("$tenant gets credit for $key",
		sub { return scalar grep { $_ eq $key } effects('credit', $tenant) });
}

sub wait_for_tries
{
	my ($tries) = @_;
	my $start = -s $log;

	return wait_until("the closed tenant's message is tried $tries more times",
		sub { return $tries <= (() = slurp_file($log, $start) =~ /giving up/g) });
}

sub transfer
{
	my ($old, $new) = @_;

	wait_until('no call is under way', sub { return step(2, $old) eq '0' });
	wait_until('all is published', sub { my $seen = step(3, $old); return ($seen eq '0', $seen) });
	step(4, $old);
	step(5, $new);
	step(6, $old);
	return step(7, $new);
}

sub start_over_for_letters
{
	my ($round, $old) = @_;
	my $letters = 'SELECT count(*) FROM idem.open_letters';

	$router->query("INSERT INTO broken VALUES ('dead-$round')");
	is(finish(shop('order', 'a', "dead-$round")), 201, 'an order whose event fails');
	wait_until('a message is held behind it', sub { return $old->value("$letters WHERE held") });
	step($_, $old) for 1, 2;
	like(step(3, $old), qr/^wallet\|shop\.orders\|a$/m, 'step 3 shows the dead letters');
	step(7, $old);
	$router->query('DELETE FROM broken');
	$old->value(q{SELECT inbox_requeue('wallet')});
	return wait_until('they are applied', sub { my $left = $old->value($letters); return ($left == 0, $left) });
}

sub close_during_payment
{
	my ($round, $old) = @_;

	$router->query("INSERT INTO broken VALUES ('unsent-$round')");
	is(finish(shop('pay', 'a', "unsent-$round")), 503, 'a payment is not sent');
	$router->query('DELETE FROM broken; SELECT pg_advisory_lock(1)');
	my $payment = shop('pay', 'a', "paying-$round");
	wait_until('another is', sub { return $router->query("SELECT count(*) FROM ledger WHERE key = 'paying-$round'") });
	step(1, $old);
	is(step(2, $old), 1, 'step 2 sees the payment under way');
	$router->query('SELECT pg_advisory_unlock(1)');
	is(finish($payment), 201, 'which completes although its tenant is closed');
	is(finish(shop('pay', 'a', "unsent-$round")), 503, 'the old shard resumes no payment');
	return is(finish(shop('order', 'a', "closed-$round")), 503, 'and takes no order');
}

$east->value(q{INSERT INTO idem.paused (reason) VALUES ('clone')});
my $in_copy = start_consumer();
wait_until('the consumer ends', sub { $in_copy->{process}->pump_nb; return !$in_copy->{process}->pumpable });
$in_copy->{process}->finish;
like(slurp_file($log), qr/^east is a copy$/m, 'the consumer refuses a shard that is a copy');
$east->value('SELECT idem_resume()');

my @consumers = map { start_consumer() } 1, 2;
my $load = shop(qw(load a b));
my @calls;
choose('a', $by_prefix);
wait_credited('a', 'load-3');
for my $round (1 .. ($ENV{IDEM_LONG} ? 4 : 1))
{
	my ($old, $new) = $round % 2 ? ($east, $west) : ($west, $east);

	start_over_for_letters($round, $old);
	$old->value("SELECT idem_schedule('a:plans', 'scheduled-$round', 'payment', namespace => 'shop')");
	close_during_payment($round, $old);
	wait_for_tries(1);
	$consumers[0]{process}->signal('KILL');
	shift(@consumers)->{process}->finish;
	push @consumers, start_consumer();
	is(finish(shop('order', 'b', "meanwhile-$round")), 201, 'a tenant of another partition goes on');
	wait_credited('b', "meanwhile-$round");
	wait_for_tries(4);

	transfer($old, $new);
	is(finish(shop('order', 'a', "dead-$round")), 503, 'an outdated route is refused');
	$router->query("UPDATE routes SET shard = '@{[ $new->name ]}' WHERE tenant = 'a'");
	is(finish(shop(@$_)), 201, "the new shard takes the retry: @$_")
	  for [ 'order', 'a', "dead-$round" ], [ 'pay', 'a', "paying-$round" ], [ 'pay', 'a', "unsent-$round" ];
	is($old->value(q{SELECT count(*) FROM idem.idempotency WHERE principal_id ~ '^a'}),
		0, 'the old one has no call left');
	my $worker = shop('work', $new->name);
	wait_credited('a', "scheduled-$round");
	finish($worker, 'TERM');
	push @calls, map { "$_-$round" } qw(paying unsent scheduled);
}
finish($load, 'TERM');

# All events come once more, also those that were applied before their tenant moved.
for my $shard ($east, $west)
{
	$shard->wait_published;
	$shard->value(q{SELECT idem_resend(event_id) FROM idem.outbox ORDER BY seq});
	$shard->wait_published;
}
for my $tenant (qw(a b))
{
	finish(shop('order', $tenant, 'last'));
	wait_credited($tenant, 'last');
	my @sales = effects('sale', $tenant);
	is_deeply(\@sales, [ uniq @sales ], "$tenant: each of " . @sales . ' requests and calls has one sale');
	is_deeply([ effects('credit', $tenant) ], \@sales, "$tenant: and one credit, in their order");
}
is_deeply([ sort split /\n/, $router->query('TABLE ledger') ], [ sort @calls ], 'the provider has each call once');
command_ok([ $ENV{IDEM_AUDIT}, '--from', $_, '--to', $ENV{EAST}, '--to', $ENV{WEST},
	qw(--topic shop.orders --consumer wallet --grace 0) ], 'the audit agrees') for @ENV{qw(EAST WEST)};
finish($_, 'TERM') for @consumers;

# Names that were not chosen by the page's rule.
$east->value(q{SELECT idem_schedule(principal, key, 'old', context => jsonb_build_object('tenant', key))
	FROM (VALUES ('acme', 'k'), ('acme:eu', 'k'), ('sms', 'c'), ('sms', 'd')) AS calls (principal, key)});
for my $case (
	[ 'acme', $by_name, 'acme/k' ],
	[ 'acme:eu', $by_name, 'acme/k acme:eu/k' ],
	[ 'c', "\\set of_tenant 'context ->> ''tenant'' = ' :'tenant'\n", 'acme/k acme:eu/k sms/c' ])
{
	my ($tenant, $condition, $moved) = @$case;
	my $records = q{SELECT principal_id || '/' || idempotency_key FROM idem.idempotency
		WHERE operation = 'old' ORDER BY 1};

	choose($tenant, $condition);
	step(1, $east);
	transfer($east, $west);
	is($west->value($records) =~ tr/\n/ /r, $moved, "$tenant moves alone");
}

# An attempt whose lease is over may still try to store its result.
my $late = $east->session;
my $attempt = $late->query(q{SELECT attempt FROM idem_try_insert('late:7', 'k', sha256(''), lease => '1 us')});
choose('late', $by_prefix);
step($_, $east) for 1 .. 4;
$late->send("SELECT idem_complete('late:7', 'k', $attempt, 201, '{}'::jsonb)");
$east->wait_blocked($late, 'a late completion waits for the move');
step(5, $west);
step(6, $east);
is($late->answer->{sqlstate}, 'ID001', 'and then fails, so that only the new shard completes its record');

$_->quit for $late, $router, values %operator;
done_testing();
