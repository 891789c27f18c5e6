# The listings of docs/plpgsql.md: a request and a message as one function, and a trigger and a backfill whose events
# give a Kafka consumer an exact copy of the table.  The mistakes that the page warns of have the results that it names.
#
# needs: kafka
# forms: extension
# release: plain

use strict;
use warnings FATAL => 'all';

use IPC::Run ();
use PostgreSQL::Test::Utils;
use Test::More;

use Idem::Cluster;
use Idem::Consumer;
use Idem::Kafka;
use Idem::Readme;
use Idem::Wait;

my ($table) = blocks('idem in PL/pgSQL and triggers', 'sql');
my ($withdraw, $request) = blocks('A request as one function', 'sql');
my $recipe = 'examples/recipes/publish-table';
my ($trigger, $backfill) = map { slurp_file("$recipe/$_.sql") } qw(trigger backfill);
my $call = listing_of("$recipe/README.md", 'Backfill', 'sql');
my ($cashback, $message) = blocks('A message as one function', 'sql');

my $kafka = Idem::Kafka->new;
$kafka->create_topic('bank.accounts', 3);
my $node = Idem::Cluster->start_new('main', kafka => $kafka, conf => "log_line_prefix = '%m [%p] %u '");
$node->value(<<'END');
CREATE ROLE bank LOGIN;
GRANT CREATE ON SCHEMA public TO bank;
SELECT idem.grant_rights('application', 'bank'), idem.grant_rights('consumer', 'bank');
CREATE ROLE teller LOGIN;
ALTER DEFAULT PRIVILEGES FOR ROLE bank GRANT ALL ON TABLES TO teller;
END
my ($owner, $writer, $rival) = map { Idem::Session->new($node->connstr('postgres') . " user=$_") }
  qw(bank teller teller);
my %event_was_read;

# A listing with a mistake in it.
sub altered
{
	my ($listing, $pattern, $replacement) = @_;

	$listing =~ s/$pattern/$replacement/ or die "the listing does not match $pattern";
	return $listing =~ s/^CREATE /CREATE OR REPLACE /mgr;
}

sub balance { return $node->value('SELECT balance FROM account WHERE id = 42') }

sub response
{
	my ($status, undef, $body) = split /\|(?:\\x)?/, $owner->query(shift);

	return "$status " . pack 'H*', $body;
}

# The values that a consumer with an inbox has read since the last time, as { id => [balance or 'gone', ...] }.
sub consume
{
	my %history;

	$node->wait_published;
	foreach my $event (grep { !$event_was_read{ header($_, 'ce_id') }++ } read_topic($kafka, 'bank.accounts'))
	{
		my ($key, $value) = @$event{qw(key value)};
		my $content = header($event, 'ce_type') . ' ' . ($value // 'tombstone');

		$content =~ /^account-(?:deleted tombstone|changed \{"id": \Q$key\E, "balance": (\d+)\})$/
		  or die "unexpected event for $key: $content";
		push @{ $history{$key} }, $1 // 'gone';
	}
	return \%history;
}

# Checks that the last value of each id gives the table, and returns all values.
sub copy_ok
{
	my ($name) = @_;
	my $history = consume();
	my %copy = map { $_ => $history->{$_}[-1] } grep { $history->{$_}[-1] ne 'gone' } keys %$history;

	is_deeply(\%copy, { split /[|\n]/, $node->value('SELECT id, balance FROM account') }, $name);
	return $history;
}

# Starts over with unpublished accounts, whose balances are their ids without the sign, and a new backfill.
sub start_with
{
	my ($first, $last) = @_;

	$owner->query(<<"END");
DROP TABLE IF EXISTS account, account_backfill;
DROP ROUTINE IF EXISTS publish_account, account_changed, backfill_accounts;
$table
ALTER TABLE account ADD account_id text;
DELETE FROM account;
INSERT INTO account SELECT id, abs(id) FROM generate_series($first, $last) AS id;
$trigger
$backfill
END
	return;
}

sub wait_behind
{
	my ($waiter, $holder) = @_;
	my $is_waiting = sprintf 'SELECT %d = ANY (pg_blocking_pids(%d))', $holder->pid, $waiter->pid;

	return wait_until('one session waits for the other', sub { return $node->value($is_waiting) eq 't' });
}

# Starts the backfill, and returns when it waits for the writer's open transaction.
sub backfill_behind
{
	my ($sql) = @_;

	$writer->query("BEGIN; $sql");
	$owner->send($call);
	return wait_behind($owner, $writer);
}

# No name in a listing may collide with a usual column.
my $more_columns = 'ALTER TABLE account ' . join ', ',
  map { "ADD $_ text" } qw(account_id body cents customer event_id event_type key payload response status);
$owner->query("$table $more_columns; $withdraw $cashback");

subtest 'a request' => sub {
	my $refusal = '402 {"error": "insufficient funds"}';

	is(response($request), '201 {"balance": 700}', $_) foreach 'it runs', 'it is replayed';
	like(response(q{SELECT * FROM withdraw(42, 'key-1', 301)}), qr/^409 /, 'another amount is a mismatch');
	is($owner->try("SELECT withdraw(42, 'bad', $_)")->{sqlstate}, '22023', "$_ is no amount") foreach qw(-1 NULL);
	is($owner->try(q{SELECT withdraw(7, 'bad', 1)})->{sqlstate}, 'P0002', 'a missing account is an error');
	is($node->value('SELECT count(*) FROM idem.idempotency'), 1, 'errors leave their keys unused');
	is(response(q{SELECT * FROM withdraw(42, 'much', 701)}), $refusal, 'an overdraft is refused');
	is(balance(), 700, 'the money was taken once');
	$writer->query('UPDATE account SET balance = 1000');
	is(response(q{SELECT * FROM withdraw(42, 'much', 701)}), $refusal, 'the refusal is final');
};

subtest 'what a request must not catch' => sub {
	my $time_out = sub {
		$writer->query('BEGIN; SELECT FROM account FOR UPDATE');
		my $answer = $owner->try("SET lock_timeout = '10 ms'; SELECT withdraw(42, '$_[0]', 100); RESET lock_timeout");
		$writer->query('COMMIT');
		return $answer->{sqlstate};
	};

	is($time_out->('busy'), '55P03', 'a lock timeout reaches the caller');
	is(response(q{SELECT * FROM withdraw(42, 'busy', 100)}), '201 {"balance": 900}', 'and the retry succeeds');
	$owner->query(altered($withdraw, qr/check_violation THEN.*?END IF;/s, 'OTHERS THEN'));
	is($time_out->('others'), '', 'OTHERS catches it');
	like(response(q{SELECT * FROM withdraw(42, 'others', 100)}), qr/^402 /, 'and the retry is refused');

	my $completion = qr/RETURN QUERY SELECT \* FROM idem_complete.*/;
	my $failing = 'PERFORM idem_complete(p_customer, p_key, claim.attempt + 1, http_status, v_response);';
	my $attempt = q{SELECT withdraw(42, 'incomplete', 100)};

	$owner->query(altered($withdraw, $completion, $failing));
	is($owner->try($attempt)->{sqlstate} . ' ' . balance(), 'ID001 900', 'an error of idem_complete undoes the work');
	$owner->query(altered($withdraw, $completion, "BEGIN $failing EXCEPTION WHEN SQLSTATE 'ID001' THEN END;"));
	$owner->query($attempt);
	$node->value(q{UPDATE idem.idempotency SET lease_expires_at = '2000-01-01' WHERE idempotency_key = 'incomplete'});
	$owner->query($attempt);
	is(balance(), 800, 'if it is caught, the money is taken once');

	$owner->query(altered($withdraw, $completion, 'RETURN;'));
	$owner->query(q{SELECT withdraw(42, 'early', 300)});
	$node->value(q{UPDATE idem.idempotency SET lease_expires_at = '2000-01-01' WHERE idempotency_key = 'early'});
	like(response(q{SELECT * FROM withdraw(42, 'early', 300)}), qr/^202 /, 'a retry after an early RETURN gets a 202');
	is(balance(), 500, 'and takes no money');
	is($node->value(q{SELECT count(*) FROM idem.unresolved WHERE state = 'UNKNOWN'}), 2, 'an operator sees both');
};

subtest 'a request refuses only for its own constraint' => sub {
	my $attempt = q{SELECT * FROM withdraw(42, 'ledger', 100)};

	$owner->query('CREATE TABLE ledger (cents integer CHECK (cents < 200)) PARTITION BY LIST (cents)');
	$owner->query(altered($withdraw, qr/(?=UPDATE account)/, 'INSERT INTO ledger VALUES (p_cents);'));
	is($owner->try($attempt)->{sqlstate}, '23514', 'a missing partition is an error');
	$owner->query('CREATE TABLE ledger_rest PARTITION OF ledger DEFAULT');
	is(response($attempt), '201 {"balance": 400}', 'and the retry succeeds once it is there');
	is($owner->try(q{SELECT withdraw(42, 'other', 200)})->{sqlstate}, '23514', 'another check is an error too');
};

subtest 'a message' => sub {
	$writer->query('DELETE FROM account');
	is($owner->try($message)->{sqlstate}, 'P0002', 'it fails without its account');
	$writer->query('INSERT INTO account VALUES (42, 0); BEGIN; UPDATE account SET balance = 1');
	$owner->send($message);
	wait_behind($owner, $writer);
	$writer->query('COMMIT');
	is($owner->answer->{error} . balance(), 51, 'its next delivery is applied, behind a concurrent update');
	$owner->query($message);
	is(balance(), 51, 'a duplicate is skipped');
};

subtest 'mistakes in the trigger' => sub {
	my $insert = sub {
		return $node->try("BEGIN; SET ROLE bank; $_[0] SET ROLE teller; INSERT INTO account VALUES (1, 1)")->{error};
	};
	my $missing = qr/42883: function \S*outbox_emit/;

	is($insert->($trigger), '', 'none');
	like($insert->(altered($trigger, qr/payload jsonb/, 'payload json')), $missing, 'a json payload');
	like($insert->(altered($trigger, qr/::text/, '::numeric')), $missing, 'a numeric key');
	like($insert->(altered($trigger, qr/public\.outbox_emit/, 'outbox_emit')), $missing, 'no schema');
	like($insert->(altered($trigger, qr/SECURITY DEFINER/, '')), qr/42501/, "the writer's rights");
	like($insert->(altered($trigger, qr/bank\.accounts/, 'no topic')), qr/22023/, 'a refused event fails the write');
	is($insert->(altered($trigger, qr/bank\.accounts.*/, q{no topic', 'k', 'e', '1'); EXCEPTION WHEN OTHERS THEN})),
		'', 'unless its error is caught');
};

subtest 'the trigger' => sub {
	start_with(1, 0);
	$owner->query("$call ALTER TABLE account ADD secret text DEFAULT 'hidden'");
	$writer->query(<<'END');
SET search_path = '';
INSERT INTO public.account VALUES (1, 10), (2, 20), (3, 30);
RESET search_path;
INSERT INTO account VALUES (1, 0) ON CONFLICT (id) DO UPDATE SET balance = 11;
UPDATE account SET id = 4 WHERE id = 2;
BEGIN; DELETE FROM account; ROLLBACK;
BEGIN; DELETE FROM account WHERE id = 3;
END
	$rival->send('INSERT INTO account VALUES (3, 32)');
	wait_behind($rival, $writer);
	$writer->query('INSERT INTO account VALUES (3, 31); DELETE FROM account WHERE id = 3; COMMIT');
	is($rival->answer->{error}, '', 'an id is inserted behind its deletion');
	is($writer->try('TRUNCATE account')->{sqlstate}, 'P0001', 'TRUNCATE is refused');
	is($writer->try("SELECT $_")->{sqlstate}, '42501', "a writer can't call $_")
	  foreach 'publish_account(1)', 'account_changed()', q{outbox_emit('t', 'k', 'e', '{}')};
	is_deeply(consume(), { 1 => [ 10, 11 ], 2 => [ 20, 'gone' ], 3 => [ 30, 'gone', 31, 'gone', 32 ], 4 => [20] },
		'each committed change is published in order, without the new column');
};

subtest 'OLD, NEW or the snapshot is out of date' => sub {
	start_with(1, 8);
	$owner->query(<<'END');
ALTER TABLE account DROP CONSTRAINT account_pkey, ADD PRIMARY KEY (id) DEFERRABLE;
CREATE FUNCTION add_bonus() RETURNS trigger LANGUAGE plpgsql AS
	'BEGIN UPDATE account SET balance = balance + 1 WHERE id = NEW.id; RETURN NULL; END';
CREATE TRIGGER bonus AFTER INSERT ON account FOR EACH ROW WHEN (NEW.id = 20) EXECUTE FUNCTION add_bonus();
END
	$writer->query(<<'END');
UPDATE account SET id = 3 - id WHERE id <= 2;
UPDATE account SET id = id + 1 WHERE id >= 6;
WITH gone AS (DELETE FROM account WHERE id = 3) INSERT INTO account VALUES (3, 33);
INSERT INTO account VALUES (20, 0);
BEGIN; DELETE FROM account WHERE id = 4;
END
	$rival->send('INSERT INTO account VALUES (4, 44)');
	wait_behind($rival, $writer);
	$writer->query('COMMIT');
	is($rival->answer->{error}, '', 'a deferrable key makes writers wait too');

	$rival->query('BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT FROM account');
	$writer->query('DELETE FROM account WHERE id = 5');
	is($rival->try('INSERT INTO account VALUES (5, 55); COMMIT')->{sqlstate},
		'40001', 'a writer whose snapshot still has a deleted row of its id is told to retry');
	copy_ok('the copy is right after a swap, a shift, a replacement and a nested update');
};

subtest 'the backfill waits for writers' => sub {
	start_with(1, 8);
	$rival->query('BEGIN; DELETE FROM account WHERE id = 8');
	backfill_behind('UPDATE account SET balance = 30 WHERE id = 3');
	$writer->query(<<'END');
UPDATE account SET balance = 10 WHERE id = 1;	-- a deadlock, if the backfill still held it
UPDATE account SET id = -4 WHERE id = 4;
DELETE FROM account WHERE id IN (5, 6);
INSERT INTO account VALUES (6, 60);
COMMIT;
END
	wait_behind($owner, $rival);
	$rival->query('ROLLBACK');
	is($owner->answer->{error}, '', 'it finishes');
	is_deeply([ @{ copy_ok('the copy is right') }{ 1, 3, -4, 4, 5, 6, 8 } ],
		[ [ 1, 10 ], [ 30, 30 ], [4], ['gone'], ['gone'], [ 'gone', 60, 60 ], [8] ],
		'it publishes no old value, and nothing for an id that it could not lock');
};

subtest 'a writer waits for the backfill' => sub {
	start_with(1, 2);
	backfill_behind('SELECT FROM account_backfill FOR UPDATE');
	$rival->send('UPDATE account SET balance = 10 WHERE id = 1');
	wait_behind($rival, $owner);
	$writer->query('COMMIT');
	is($owner->answer->{error} . $rival->answer->{error}, '', 'both finish');
	is_deeply(consume(), { 1 => [ 1, 10 ], 2 => [2] }, 'the new value follows the old one');
};

subtest 'the last id of a batch moves ahead, and the backfill is interrupted' => sub {
	start_with(-499, 10);
	$rival->query('BEGIN; SELECT FROM account WHERE id = 3 FOR UPDATE');
	backfill_behind('UPDATE account SET id = 9000 WHERE id = 0');
	$writer->query('COMMIT');
	wait_behind($owner, $rival);
	$node->value('SELECT pg_cancel_backend(' . $owner->pid . ')');
	is($owner->answer->{sqlstate}, '57014', 'it is cancelled in its second batch');
	$rival->query('UPDATE account SET id = -9000 WHERE id = 5; COMMIT');
	$owner->query($call x 2);
	my $history = copy_ok('it resumes, and skips no row');
	is_deeply([ sort grep { @{ $history->{$_} } > 1 } keys %$history ], [ 1, 2 ], 'only that batch is repeated');
};

# Each writer has the ids of one remainder modulo 3, so only the backfill could make it deadlock.  A row's balance only
# grows, and one that gets another id also gets a new balance.
subtest 'the backfill beside busy writers' => sub {
	my $script = PostgreSQL::Test::Utils::tempdir('writers') . '/script.sql';

	start_with(1, 1200);
	$owner->query('CREATE SEQUENCE version START 10000; GRANT ALL ON version TO teller');
	append_to_file($script, join('', map { "\\set $_ 3 * random(-100, 500) + :client_id\n" } 'a' .. 'e') . <<'END');
BEGIN;
UPDATE account SET balance = nextval('version') WHERE id IN (:a, :a + 3);
UPDATE account SET id = :c, balance = nextval('version') WHERE id = :b AND :c NOT IN (SELECT id FROM account);
DELETE FROM account WHERE id = :d;
INSERT INTO account VALUES (:e, nextval('version')) ON CONFLICT DO NOTHING;
\if :a % 4 = 0
	ROLLBACK;
\else
	COMMIT;
\endif
END
	# The backfill and the writers queue up for the table, and so start together.
	backfill_behind('LOCK account');
	my $writers = IPC::Run::start(
		[ qw(pgbench --no-vacuum --client 3 --transactions 80 -U teller --file), $script, $node->connstr('postgres') ],
		'>&', \my $report);
	wait_until('the writers wait too', sub {
		return $node->value(q{SELECT count(*) FROM pg_locks WHERE relation = 'account'::regclass AND NOT granted}) == 4;
	});
	$writer->query('COMMIT');
	is($owner->answer->{error}, '', 'it finishes');
	$writers->finish;
	like($report, qr{actually processed: 240/240}, 'no writer fails');
	my @balances = map { [ grep { $_ ne 'gone' } @$_ ] } values %{ copy_ok('the copy is right') };
	is_deeply(\@balances, [ map { [ sort { $a <=> $b } @$_ ] } @balances ], 'no old value follows a newer one');
};

# The page leaves failed attempts to docs/other-languages.md.
$owner->query($_) foreach blocks('Count a failed attempt', 'sql');
is($node->value('SELECT kafka_offset, cause FROM idem.open_letters'), '8812|NotFound',
	'a dead letter has the class of its error as its cause');

is_deeply([ slurp_file($node->logfile) =~ /\] (?:bank|teller) (WARNING: .*)/g ], [], 'no listing gives a warning');
$_->quit foreach $owner, $writer, $rival;

done_testing();
