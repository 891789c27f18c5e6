# docs/shards.md as printed: two shards behind PL/Proxy and one Kafka.  A tenant moves, and moves back.
#
# needs: kafka plproxy
# forms: extension

use strict;
use warnings FATAL => 'all';

use PostgreSQL::Test::Utils;
use Test::More;

use Idem::Cluster;
use Idem::Consumer;
use Idem::Kafka;
use Idem::Readme;
use Idem::Wait;

my $kafka = Idem::Kafka->new;
$kafka->create_topic('orders', 1);
my ($east, $west) = map { Idem::Cluster->start_new($_, kafka => $kafka) } qw(east west);
my $router = Idem::Cluster->start_new('router', preload => 0, extension => 0);
my @steps = blocks('Move a tenant', 'sql');
my $folder = PostgreSQL::Test::Utils::tempdir();
my (undef, $of_tenant) = blocks('Move a tenant', 'psql');
my %operator = map { $_->name => $_->session } $east, $west;

system_or_bail('cp', glob('examples/move-tenant/*.sql'), $folder);
$router->safe_psql('postgres', blocks('Route with PL/Proxy', 'sql'));
$_->safe_psql('postgres', join '', blocks('Refuse tenants of other shards', 'sql'), <<'EOF_SQL') for $east, $west;
CREATE TABLE charges (tenant text, key text);
CREATE FUNCTION place_order(tenant text, key text) RETURNS text LANGUAGE plpgsql AS $$
DECLARE
	claim record;
BEGIN
	PERFORM enter_tenant(tenant);
	SELECT * INTO claim FROM idem_try_insert(tenant, key, idem_hash('{}'));
	IF claim.run THEN
		INSERT INTO charges VALUES (tenant, key);
		PERFORM outbox_emit('orders', tenant, 'placed', key::jsonb);
		PERFORM idem_complete(tenant, key, claim.attempt, 201, key);
	END IF;
	RETURN claim.outcome;
END $$;
EOF_SQL

sub route
{
	my ($tenant, $shard) = @_;
	my $conninfo = $shard->connstr . ' dbname=postgres';

	return $router->value("DELETE FROM routes WHERE tenant = '$tenant'; INSERT INTO routes VALUES ('$tenant', '$conninfo')");
}

sub place
{
	my ($tenant, @keys) = @_;

	return join ' ', map { $_->{sqlstate} || $_->{output} } map { $router->try("SELECT place_order('$tenant', '$_')") } @keys;
}

sub script
{
	my ($number) = @_;

	return "\\cd $folder\n\\set tenant a\n$of_tenant$steps[$number - 1]";
}

sub step
{
	my ($number, $shard) = @_;

	return $operator{ $shard->name }->query(script($number));
}

sub finish_move
{
	my ($old, $new) = @_;

	wait_until('the old shard has published', sub { return step(3, $old) eq '0' });
	step(4, $old);
	step(5, $new);
	step(6, $old);
	step(7, $new);
	is(place('a', 1), '55000', 'a stale route is refused');
	return route('a', $new);
}

$east->value(q{INSERT INTO tenants VALUES ('a'), ('b')});
route($_, $east) for qw(a b);
$east->value('SELECT idem_pause()');
is(place($_, 1, 1), 'STARTED REPLAY', "tenant $_ through the router") for qw(a b);

my $apply = q{SELECT inbox_apply('mail', 'event-1')};
my $once = q{SELECT outbox_emit('orders', 'once', 'placed', '0', once_key => 'welcome')};
$east->value("$apply; $once");
my ($attempt, $resource) = split /\|/,
  $east->value(q{SELECT attempt, resource_id FROM idem_try_insert('a', 'open', idem_hash('{}'), lease => '1 hour')});

my ($request, $operator) = map { $east->session } 1, 2;
$request->query(q{BEGIN; SELECT place_order('a', '2')});
$operator->send(script(1));
$east->wait_blocked($operator, 'step 1 waits for the open transaction');
$request->query('COMMIT');
is($operator->answer->{sqlstate}, '', 'and then goes on');
$_->quit for $request, $operator;
is(place('a', 3), '55000', 'the tenant is closed');
is(step(2, $east), 1, 'step 2 counts the record in progress');
$east->value(q{UPDATE idem.idempotency SET lease_expires_at = now() WHERE idempotency_key = 'open'});
is(step(2, $east), 0, 'until its lease is over');
is(place('b', 2), 'STARTED', 'its neighbour is not');
is(step(3, $east), 4, 'step 3 counts the events from before step 2');
$east->value('SELECT idem_resume()');
finish_move($east, $west);

is(place('a', 1 .. 3), 'REPLAY REPLAY STARTED', 'the new shard knows the keys');
cmp_ok($west->value(q{SELECT attempt FROM idem.idempotency WHERE idempotency_key = '3'}), '>', $attempt, 'and reuses no attempt number');
is($west->value($apply), 'f', 'it knows the inbox ids');
$west->value("$once; SELECT idem_complete('a', 'open', $attempt, 201, 'done'::text)");
is($west->value(q{SELECT response_status, resource_id FROM idem.idempotency WHERE idempotency_key = 'open'}),
	"201|$resource", 'a record in progress is completed there');

step($_, $west) for 1, 2;
finish_move($west, $east);
is(place('a', 1 .. 4), 'REPLAY REPLAY REPLAY STARTED', 'the tenant moves back');
is(join(' ', sort map { split /\n/, $_->value('SELECT tenant || key FROM charges') } $east, $west), 'a1 a2 a3 a4 b1 b2', 'one charge for each key');

$_->wait_published for $east, $west;
my %read;
push @{ $read{ $_->{key} } }, $_->{value} for read_topic($kafka, 'orders');
is_deeply(\%read, { a => [ 1 .. 4 ], b => [ 1, 2 ], once => [0] }, 'Kafka has each event once, in order');

$_->quit for values %operator;
done_testing();
