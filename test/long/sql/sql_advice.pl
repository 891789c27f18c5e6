# The remedies of docs/plpgsql.md, of a large response and of the steps of an uninstall: what goes wrong without each,
# and that it helps.
#
# forms: extension plain

use strict;
use warnings FATAL => 'all';

use PostgreSQL::Test::Utils;
use Test::More;

use Idem::Cluster;
use Idem::Readme;

my ($table) = blocks('idem in PL/pgSQL and triggers', 'sql');
my ($bonus) = blocks('Where to claim, emit and schedule', 'sql');
my $recipe = 'examples/recipes/publish-table';
my ($trigger, $children, $backfill) = map { slurp_file("$recipe/$_.sql") } qw(trigger child-rows backfill);
my $call = listing_of("$recipe/README.md", 'Backfill', 'sql');
my $with_cards = replaced($trigger, qr/'balance', balance\K/, ', ' . inline("'cards'"));
my $EMIT = q{outbox_emit('t', id, 'e', '{}')};

my $node = Idem::Cluster->start_new('main', preload => 0, conf => "fsync = off\n");
$node->value(<<'END');
CREATE ROLE bank LOGIN;
CREATE ROLE teller LOGIN;
END
my ($owner, $writer, $rival) = map { Idem::Session->new($node->connstr('postgres') . " user=$_") }
  qw(bank teller teller);

sub inline
{
	my ($start) = @_;

	return slurp_file("$recipe/README.md") =~ /`(\Q$start\E[^`]+)`/ ? $1 : die "the page has no $start";
}

sub replaced
{
	my ($listing, $pattern, $replacement) = @_;

	$listing =~ s/$pattern/$replacement/g or die "the listing does not match $pattern";
	return $listing;
}

sub start_with
{
	my @statements = @_;

	$node->value(<<'END');
DROP OWNED BY bank;
DELETE FROM idem.outbox;
GRANT CREATE ON SCHEMA public TO bank;
SELECT idem.grant_rights('application', 'bank');
ALTER DEFAULT PRIVILEGES FOR ROLE bank GRANT ALL ON TABLES TO teller;
END
	return $owner->query(join ";\n", @statements);
}

sub keys_of_events { return $node->value(q{SELECT string_agg(partition_key, ' ' ORDER BY seq) FROM idem.outbox}) }

# A member of the last event of account 42, which is what a consumer's copy has.
sub copy_of
{
	my ($member) = @_;

	return $node->value(qq{
		SELECT coalesce(payload ->> '$member', 'gone') FROM idem.outbox
		WHERE partition_key = '42' ORDER BY seq DESC LIMIT 1});
}

# The keys of a statement's events.  It waits for a rival that takes account 2 out of its condition.
sub keys_in_race
{
	my ($statement) = @_;

	start_with($table, 'INSERT INTO account SELECT generate_series(1, 4), 0', 'ALTER TABLE account ADD event uuid');
	$rival->query('BEGIN; UPDATE account SET balance = 50 WHERE id = 2');
	$owner->send($statement);
	$node->wait_blocked($owner, 'the statement waits for its rival');
	$rival->query('COMMIT');
	my $error = $owner->answer->{error};
	return $error || keys_of_events();
}

sub in_plpgsql { return 'DO $$ DECLARE result text; BEGIN ' . shift() . ' END $$' }

subtest 'where to emit' => sub {
	my $paid = 'WITH paid AS (UPDATE account SET balance = 50 WHERE balance < 50 RETURNING id)';

	is(keys_in_race($bonus), '1 3 4', 'RETURNING emits once for each written row');
	is(keys_in_race(in_plpgsql(replaced($bonus, qr/count\(\*\)/, '* INTO result'))), '1 3 4', 'also with INTO');
	is(keys_in_race(replaced($bonus, qr/count\(\*\) FROM paid/, 1)), '1 3 4', 'and if nothing reads it');
	is(keys_in_race("$paid, event AS (SELECT $EMIT FROM paid) SELECT 1"), '', 'an unread SELECT emits nothing');
	is(keys_in_race(in_plpgsql("$paid SELECT $EMIT INTO result FROM paid;")), '1', 'INTO stops after one row');
	is(keys_in_race(in_plpgsql("UPDATE account SET balance = 7 WHERE balance < 50;
		PERFORM $EMIT FROM account WHERE balance = 7;")), '1 3 4', 'PERFORM does not');
	is(keys_in_race("UPDATE account SET event = $EMIT WHERE balance < 50"), '1 2 3 4', 'SET invents an event');

	start_with($table, "INSERT INTO account VALUES (42, 0), (43, 0) ON CONFLICT DO NOTHING RETURNING $EMIT");
	is(keys_of_events(), '43', 'RETURNING skips a row that is not inserted');
};

subtest 'where to claim and schedule' => sub {
	my $paid = 'UPDATE account SET balance = 50 WHERE balance < 50 RETURNING id';
	my $records = sub { return $node->value("SELECT count(*) FROM idem.idempotency WHERE principal_id = '$_[0]'") };

	keys_in_race(in_plpgsql("WITH paid AS ($paid) SELECT idem_schedule('into', id, 'sms') INTO result FROM paid;"));
	is($records->('into'), 1, 'INTO schedules one call for three rows');
	keys_in_race(in_plpgsql("FOR result IN $paid LOOP PERFORM idem_schedule('own', result, 'sms'); END LOOP;"));
	is($records->('own'), 3, 'a statement of its own schedules each');
	keys_in_race(q{UPDATE account SET balance = 7 WHERE id = 2 AND (idem_try_insert('where', 'k', sha256(''))).run});
	is($records->('where') . ' ' . $node->value('SELECT balance FROM account WHERE id = 2'),
		'1 50', 'a claim in WHERE uses the key, and changes no row');
};

# Two overlapping transactions add a card each.  Returns the SQLSTATE of the second.
sub add_two_cards
{
	my ($level, $waits) = @_;

	$rival->query("BEGIN ISOLATION LEVEL $level; INSERT INTO card VALUES (42, 'red'); SET CONSTRAINTS ALL IMMEDIATE");
	$writer->send("BEGIN ISOLATION LEVEL $level; INSERT INTO card VALUES (42, 'blue'); COMMIT");
	if ($waits)
	{
		$node->wait_blocked($writer, 'the second writer waits');
		$rival->query('COMMIT');
	}
	my $state = $writer->answer->{sqlstate};
	$rival->query('COMMIT') unless $waits;
	return $state;
}

foreach my $level ('READ COMMITTED', 'REPEATABLE READ')
{
	subtest "child rows in $level" => sub {
		my $direct = replaced($children, qr/UPDATE public.account .*/, 'PERFORM public.publish_account(42);');

		start_with($table, $with_cards, $direct);
		is(add_two_cards($level, 0) . copy_of('cards'), '["blue"]', "publishing from the child's trigger is stale");
		start_with($table, replaced($with_cards, qr/v_type, v_payload\K/, ', ordered => true'), $direct);
		is(add_two_cards($level, 1) . copy_of('cards'), '["blue"]', 'also with ordered');

		start_with($table, $with_cards, $children);
		my $state = add_two_cards($level, 1);
		is($state, $level eq 'READ COMMITTED' ? '' : '40001', 'only a writer with an old snapshot has to retry');
		$writer->query(q{INSERT INTO card VALUES (42, 'blue')}) if $state;
		is(copy_of('cards'), '["blue", "red"]', 'updating the parent keeps the copy right');
	};
}

subtest 'other changes of child rows' => sub {
	start_with($table, 'INSERT INTO account VALUES (43, 0)', $with_cards, $children);
	$writer->query('INSERT INTO card SELECT 42, generate_series(1, 3)');
	is($node->value(q{SELECT count(*), sum(jsonb_array_length(payload -> 'cards')) FROM idem.outbox}),
		'3|9', 'each child publishes all of them');
	$writer->query(q{DELETE FROM card WHERE label = '1'; UPDATE card SET account_id = 43 WHERE label = '2'});
	is(copy_of('cards'), '["3"]', 'a child is deleted, and another is moved');
	is($writer->try('TRUNCATE card')->{sqlstate}, 'P0001', 'TRUNCATE is refused');
	$writer->query('DELETE FROM account');
	is(copy_of('cards'), 'gone', 'a deleted parent stays deleted');
	$owner->query("DROP TRIGGER refuse_truncate ON $_") foreach qw(account card);
	is($writer->try('TRUNCATE account, card')->{error}, '', 'without the second trigger, tests can truncate');
};

subtest "the parent's triggers" => sub {
	my $add_card = q{INSERT INTO card VALUES (42, 'red')};

	start_with($table, $with_cards, $children, <<'END');
CREATE TABLE history (id bigint, writer name DEFAULT current_user);
CREATE FUNCTION keep() RETURNS trigger LANGUAGE plpgsql
	AS 'BEGIN INSERT INTO history VALUES (NEW.id); RETURN NULL; END';
CREATE TRIGGER keep AFTER UPDATE ON account FOR EACH ROW EXECUTE FUNCTION keep()
END
	is($writer->try($add_card)->{sqlstate}, '42P01', "another trigger inherits the child's search_path");
	$owner->query('ALTER FUNCTION keep ' . inline('SET search_path = public'));
	is($writer->query("$add_card; TABLE history"), '42|bank', 'with one of its own, it runs as the owner');

	$writer->query(q{BEGIN; INSERT INTO account VALUES (43, 0); INSERT INTO card VALUES (43, 'red'); COMMIT});
	is($node->value(q{SELECT payload -> 'cards' FROM idem.outbox WHERE partition_key = '43' ORDER BY seq}),
		qq{[]\n["red"]}, 'a new parent is first published without its children');
};

subtest 'row-level security' => sub {
	start_with($table, $trigger, 'ALTER TABLE account ENABLE ROW LEVEL SECURITY, FORCE ROW LEVEL SECURITY',
		'CREATE POLICY writes ON account TO teller USING (true)');
	foreach my $case ([ SELECT => 'gone' ], [ UPDATE => 7 ])
	{
		my ($command, $copy) = @$case;

		$owner->query("CREATE POLICY may_$command ON account FOR $command TO bank USING (true)");
		$writer->query('UPDATE account SET balance = 7');
		is(copy_of('balance'), $copy, "the owner gets a policy for $command");
	}
};

subtest 'changes that need another backfill' => sub {
	start_with($table, $trigger, $backfill, $call,
		'ALTER TABLE account ALTER balance TYPE numeric USING balance / 10', $call);
	is(copy_of('balance'), 1000, 'a change of type publishes nothing, and nor does a finished backfill');
	$owner->query("DROP PROCEDURE backfill_accounts; DROP TABLE account_backfill; $backfill $call");
	is(copy_of('balance'), 100, 'a new one does');

	start_with(replaced($table, qr/^\);/m, ') PARTITION BY LIST (id); CREATE TABLE rest PARTITION OF account DEFAULT;'),
		$trigger, <<'END');
CREATE TABLE moved (LIKE account INCLUDING ALL);
WITH taken AS (DELETE FROM rest RETURNING *) INSERT INTO moved TABLE taken;
ALTER TABLE account ATTACH PARTITION moved FOR VALUES IN (42)
END
	is(copy_of('balance'), 'gone', 'a moved row is published as deleted');
	$owner->query($backfill . $call);
	is(copy_of('balance'), 1000, 'until the backfill');
};

# Starts over with unpublished accounts whose ids have another type.
sub start_with_ids
{
	my ($type, @ids) = @_;

	return start_with(q{CREATE TYPE colour AS ENUM ('red', 'blue')},
		"CREATE TABLE account (id $type PRIMARY KEY, balance bigint)",
		(map { "INSERT INTO account VALUES ('$_')" } @ids), replaced($trigger, qr/bigint/, $type));
}

sub backfill_after
{
	my ($type, $id) = @_;
	my $bounds = "'$id'::$type AS done_id, id AS last_id FROM account " . inline('ORDER BY');

	return $owner->query(replaced(replaced($backfill, qr/bigint/, $type), qr/min\(id\).*account/, $bounds) . $call);
}

subtest 'ids that are no numbers' => sub {
	my ($nil, @uuids) = map { "00000000-0000-0000-0000-00000000000$_" } 0 .. 2;
	my $keys_in_two_zones = sub {
		$node->value('DELETE FROM idem.outbox');
		$writer->query("SET TimeZone = '$_'; UPDATE account SET balance = 1") foreach qw(UTC Asia/Tokyo);
		return $node->value('SELECT count(DISTINCT partition_key) FROM idem.outbox');
	};

	start_with_ids('uuid', @uuids);
	backfill_after('uuid', $nil);
	is(keys_of_events(), "@uuids", 'a backfill from the nil UUID publishes each row');

	start_with_ids('colour', qw(red blue));
	backfill_after('colour', 'red');
	is(keys_of_events(), 'blue', 'one from the lowest value of an enum skips a row');
	$owner->query(inline('UPDATE account'));
	is(keys_of_events(), 'blue red blue', 'the UPDATE publishes both');

	start_with_ids('timestamptz', '2000-01-01 12:00+00');
	is($keys_in_two_zones->(), 2, 'a time gives a key for each zone');
	$owner->query('ALTER FUNCTION publish_account ' . inline('SET DateStyle'));
	is($keys_in_two_zones->(), 1, 'unless the function sets one');
};

subtest 'a response over 1 MB' => sub {
	my $retry = sub {
		my ($key) = @_;
		my $claim = "idem_try_insert('large', '$key', sha256(''))";

		# Only a new session has the database's setting.
		$node->safe_psql('postgres',
			"SELECT FROM $claim, idem_complete('large', '$key', attempt, 201, repeat('x', 1100000))");
		return $node->value("SELECT status FROM $claim");
	};

	is($retry->('default'), 409, 'is not replayed');
	$node->value($node->{plain}
		? q{INSERT INTO idem.settings VALUES ('max_response_bytes', '2MB')}
		: q{ALTER DATABASE postgres SET idem.max_response_bytes = '2MB'});
	is($retry->('raised'), 201, 'until the limit is raised');
};

subtest 'an uninstall' => sub {
	start_with($table, $trigger, q{CREATE FUNCTION unrelated() RETURNS void LANGUAGE SQL AS ''},
		q{CREATE FUNCTION send() RETURNS void LANGUAGE SQL AS 'SELECT idem_uuid7()'});
	is($node->value(blocks('Uninstall', 'sql')) . "\n", <<'END', 'the query finds the functions and their triggers');
account_changed()|account|publish
account_changed()|account|refuse_truncate
publish_account(bigint)||
send()||
END
	$node->value($node->{plain} ? 'SELECT idem.uninstall()' : 'DROP EXTENSION idem');
	is($writer->try('UPDATE account SET balance = 1')->{sqlstate}, '42883', 'they fail each write afterwards');
	$owner->query('DROP FUNCTION account_changed, publish_account CASCADE');
	is($writer->try('UPDATE account SET balance = 1')->{error}, '', 'until they are dropped');
};

$_->quit foreach $owner, $writer, $rival;
done_testing();
