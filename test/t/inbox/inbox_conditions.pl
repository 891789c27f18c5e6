# inbox_apply inside a statement: the guide's safe forms apply each event once under a scan, a join and a concurrent
# update, other statements go wrong as it says, and the extension refuses a bare condition.
#
# forms: extension plain

use strict;
use warnings FATAL => 'all';

use Test::More;

use Idem::Cluster;
use Idem::Readme;

my $node = Idem::Cluster->start_new('main', preload => 0, conf => "fsync = off\n");
my ($subquery, $upsert, $batch) = blocks('Where to call inbox_apply', 'sql');
my ($bare, $two_rows, $exists) = map { "UPDATE wallet SET balance = balance + 1 WHERE $_;" } (
	q{id = 4 AND inbox_apply('wallet', 'e1')},
	q{id IN (1, 2) AND inbox_apply('wallet', 'e2')},
	q{id = 4 AND EXISTS (SELECT inbox_apply('wallet', 'e3'))});
my $loop = q{SELECT wallet_id FROM message WHERE inbox_apply('c', event_id)};
my $writer = $node->session;

$node->value(<<'END');
CREATE TABLE wallet (id integer PRIMARY KEY, balance integer);
CREATE TABLE message AS SELECT n AS wallet_id, 'm' || n AS event_id FROM generate_series(1, 5) AS n
END

my %safe = (
	'a subquery' => [ $subquery, '0 0 0 1 0' ],
	'a subquery, for two rows' => [ $subquery =~ s/id = 4/id IN (2, 4)/r, '0 1 0 1 0' ],
	'a subquery, in a join' =>
	  [ $subquery =~ s/WHERE id = 4/FROM message WHERE id = wallet_id AND event_id > 'm3'/r, '0 0 0 1 1' ],
	'an upsert' => [ $upsert, '0 0 0 1 0' ],
	'a batch' => [ $batch, '0 0 0 3 7' ],
	'IF' => [ <<'END', '0 0 0 1 1' ]);
DO $$ BEGIN
	IF inbox_apply('wallet', 'e') THEN
		UPDATE wallet SET balance = balance + 1 FROM message WHERE id = wallet_id AND event_id > 'm3';
	END IF;
END $$
END
my %disabled = (
	'a scan and a hash join' => [qw(indexscan bitmapscan nestloop mergejoin)],
	'a scan and a nested loop' => [qw(indexscan bitmapscan hashjoin mergejoin material)],
	'an index' => ['seqscan']);

foreach my $plan (sort keys %disabled)
{
	my $session = $node->session;

	$session->query("SET enable_$_ = off") foreach @{ $disabled{$plan} };
	applies_once($session, "$_, $plan", @{ $safe{$_} }) foreach sort keys %safe;
	$session->quit;
}
start_over();
$node->value($upsert =~ s/SELECT 4/SELECT 6/r) foreach 1, 2;
is(balances(), '0 0 0 0 0 1', 'an upsert that has inserted its row is not applied again');
bare_conditions() if $node->{plain};
wrong_statements();
refusals();
$node->stop;
done_testing;

sub start_over
{
	return $node->value(<<'END');
DELETE FROM idem.inbox;
TRUNCATE wallet;
INSERT INTO wallet SELECT generate_series(1, 5), 0;
ANALYZE wallet, message
END
}

sub balances { return $node->value(q{SELECT string_agg(balance::text, ' ' ORDER BY id) FROM wallet}) }
sub stored_ids { return $node->value('SELECT count(*) FROM idem.inbox') }

# Runs a statement that has to wait for an update of wallet 4, and then to check that row again.
sub beside_update
{
	my ($session, $statement) = @_;

	$writer->query('BEGIN; UPDATE wallet SET balance = balance WHERE id = 4');
	$session->send($statement);
	$node->wait_blocked($session, 'the statement waits for the update');
	$writer->query('COMMIT');
	return $session->answer;
}

sub applies_once
{
	my ($session, $name, $statement, $wanted) = @_;

	start_over();
	foreach my $delivery (1, 2)
	{
		is($session->try($statement)->{error}, '', "$name: no error at delivery $delivery");
		is(balances(), $wanted, "$name: one effect after delivery $delivery");
	}
	start_over();
	beside_update($session, $statement);
	return is(balances(), $wanted, "$name: one effect beside a concurrent update");
}

# Only the plain SQL install runs these.
sub bare_conditions
{
	my $session = $node->session;

	foreach my $id (q{'e1'}, 1)
	{
		start_over();
		$session->query($bare =~ s/'e1'/$id/r);
		is(balances(), '0 0 0 1 0', "a bare call with the id $id runs after a simple condition");
	}
	start_over();
	beside_update($session, $bare);
	is_deeply([ balances(), stored_ids() ], [ '0 0 0 0 0', 1 ], 'but loses its effect beside a concurrent update');

	start_over();
	$session->query($two_rows);
	is(balances(), '1 0 0 0 0', 'and changes one row of two');

	start_over();
	is($session->query("$loop ORDER BY 1 LIMIT 2"), "1\n2", 'a sort with a limit returns two messages');
	is(stored_ids(), 5, 'and stores the ids of all');
	return $session->quit;
}

sub wrong_statements
{
	my $session = $node->session;

	start_over();
	$session->query($exists) foreach 1, 2;
	is_deeply([ balances(), stored_ids() ], [ '0 0 0 2 0', 0 ], 'EXISTS is always true, and stores no id');

	start_over();
	$session->query("$loop AND wallet_id > (SELECT 3)");
	is(stored_ids(), 2, 'the id of a message that another condition filters out is not stored');
	return $session->quit;
}

sub sqlstate_of { my ($statement) = @_; return $node->try("BEGIN;\n$statement;\nROLLBACK")->{sqlstate} }

sub refusals
{
	my @unsafe = (
		$bare,
		$two_rows,
		q{DELETE FROM wallet WHERE id = 4 AND inbox_apply('c', 7) IS TRUE},
		q{INSERT INTO wallet SELECT line, 0 FROM unnest('{7,8}'::integer[]) AS line WHERE inbox_apply('c', 'e')},
		q{UPDATE wallet SET balance = 1 FROM message WHERE id = wallet_id AND inbox_apply('c', event_id)},
		q{UPDATE message SET wallet_id = 0 WHERE inbox_apply('c', event_id)},
		q{SELECT FROM message WHERE inbox_apply('c', event_id) FOR UPDATE},
		"$loop ORDER BY 1 LIMIT 2",
		q{SELECT FROM wallet JOIN message ON id >= wallet_id AND inbox_apply('c', event_id)},
		q{MERGE INTO wallet USING message ON id = wallet_id AND inbox_apply('c', 'e') WHEN MATCHED THEN DELETE});
	my @harmless = (
		"$loop ORDER BY 1",
		"$loop LIMIT 2",
		q{SELECT inbox_apply('c', event_id) FROM message},
		q{INSERT INTO wallet SELECT 7, 0 WHERE inbox_apply('c', 'e')},
		q{INSERT INTO wallet SELECT wallet_id + 10, 0 FROM message WHERE inbox_apply('c', event_id)},
		q{WITH fresh AS (SELECT WHERE inbox_apply('c', 'e')) UPDATE wallet SET balance = 1 FROM fresh},
		q{INSERT INTO wallet SELECT id, 0 FROM jsonb_to_record('{"id": 7}') AS (id int) WHERE inbox_apply('c', 'e')},
		q{SELECT FROM inbox_take('c') WHERE inbox_apply('c', event_id)},
		q{SELECT FROM (SELECT inbox_apply('c', event_id) AS is_new, wallet_id FROM message) AS m, wallet WHERE is_new},
		q{SELECT count(*) FILTER (WHERE inbox_apply('c', event_id)) FROM message});

	is(sqlstate_of($_), $node->{plain} ? '' : '42809', "the extension refuses: $_") foreach @unsafe;
	is(sqlstate_of($_), '', "accepted: $_") foreach @harmless;
	return if $node->{plain};

	my $session = $node->session;

	start_over();
	like($session->try($two_rows)->{error}, qr/bare condition/, "it is refused at try $_") foreach 1, 2;
	is_deeply([ balances(), stored_ids() ], [ '0 0 0 0 0', 0 ], 'and has changed nothing');
	$session->query($two_rows =~ s/(inbox_apply\(.*\))/(SELECT $1)/r);
	is(balances(), '1 1 0 0 0', "with the hint's subquery, it changes both rows");
	$session->quit;
	return;
}
