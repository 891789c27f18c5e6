# What goes wrong beside idem_schedule and for several rows, that the guide's forms help, and what is refused.
#
# forms: extension plain

use strict;
use warnings FATAL => 'all';

use Test::More;

use Idem::Cluster;
use Idem::Readme;

my $node = Idem::Cluster->start_new('main', preload => 0, conf => "fsync = off\n");
my (undef, $counted) = blocks('Where to claim, emit and schedule', 'sql');
my $EMIT = q{outbox_emit('t', 'k', 'e', '{}')};
my ($NEW, $KNOWN) = map { "idem_schedule('p', '$_', 'sms')" } qw(new known);
my $CANCEL = q{idem_unschedule('p', 'known', 'sms')};
my $FOR_ROW = q{idem_schedule('p', id, 'sms')};

$node->value(<<"END");
SELECT $KNOWN;
CREATE TABLE account AS SELECT id, 0 AS balance FROM generate_series(6, 1, -1) AS id;
CREATE TABLE consent AS SELECT id, id % 2 = 0 AS wants_sms FROM generate_series(1, 6) AS id;
CREATE FUNCTION own_write() RETURNS uuid RETURN $EMIT;
CREATE FUNCTION own_read() RETURNS bigint STABLE RETURN (SELECT count(*) FROM account);
END

# Runs a statement and rolls it back.  Checks the keys of its events, and those of the calls afterwards.
sub leaves
{
	my ($statement, $events, $calls) = @_;
	my $answer = $node->try(<<"END");
BEGIN;
$statement;
SELECT (SELECT string_agg(partition_key, ' ' ORDER BY seq) FROM idem.outbox),
	(SELECT string_agg(idempotency_key, ' ' ORDER BY attempt) FROM idem.idempotency);
ROLLBACK;
END

	die $answer->{error} if $answer->{sqlstate};
	return is_deeply([ $answer->{output} =~ /(.*)\|(.*)\z/ ], [ $events, $calls ], $statement =~ s/\s+/ /gr);
}

sub is_refused
{
	my ($statement) = @_;

	return like($node->try("BEGIN; $statement; ROLLBACK")->{error}, qr/42809: beside idem_schedule/, $statement);
}

# The plain SQL install has no planner hook.
sub only_plain_leaves { my @case = @_; return $node->{plain} ? leaves(@case) : is_refused($case[0]) }

sub fetching_one_row { my ($query) = @_; return "DECLARE result CURSOR FOR $query; FETCH result" }

subtest 'idem_unschedule beside idem_schedule' => sub {
	for my $ids (q{'p', 'known'}, q{'p', '"quoted"'}, q{7, 'k'}, q{'p', 7}, q{7, md5('')::uuid})
	{
		my ($cancel, $schedule) = map { "idem_$_($ids, 'sms')" } qw(unschedule schedule);

		is_refused("SELECT $cancel, $schedule");
		is_refused("DO \$\$ BEGIN PERFORM $cancel, $schedule; END \$\$");
		is($node->value("BEGIN; SELECT $cancel \\gset\nSELECT count(*) FROM (SELECT $schedule) AS s; ROLLBACK"),
			1, "$ids: in statements of their own, the call is scheduled");
	}
	leaves("SELECT $NEW; SELECT idem_unschedule('p', 'new', 'sms')", '', 'known');
	leaves("SELECT idem_schedule(7, 7, 'sms'); SELECT idem_unschedule(7, 7, 'sms')", '', 'known');
	leaves("DO \$\$ BEGIN PERFORM $CANCEL; PERFORM $KNOWN; PERFORM $CANCEL; PERFORM $KNOWN; END \$\$", '', 'known');
	leaves("DO \$\$ DECLARE r record; BEGIN PERFORM $CANCEL; SELECT $KNOWN INTO r; PERFORM $CANCEL; END \$\$", '', '');
	leaves("DO \$\$ DECLARE r record; BEGIN
		FOR r IN SELECT id FROM account, LATERAL $FOR_ROW LOOP PERFORM idem_unschedule('p', r.id, 'sms'); END LOOP;
		END \$\$", '', 'known');
};

subtest 'another write beside idem_schedule' => sub {
	only_plain_leaves("SELECT $EMIT, $NEW", 'k k', 'known new');
	only_plain_leaves("SELECT $NEW, own_write()::text", 'k k', 'known new');
	only_plain_leaves("SELECT $EMIT, ($KNOWN).attempt", '', 'known');
	only_plain_leaves("SELECT jsonb_build_array($EMIT, $KNOWN)", '', 'known');
	only_plain_leaves("SELECT count(*) FROM (SELECT $EMIT, $NEW) AS done", 'k k', 'known new');
	only_plain_leaves("DO \$\$ BEGIN PERFORM $EMIT, $FOR_ROW FROM account WHERE id < 3; END \$\$",
		'k k k k', 'known 2 1');
	leaves("SELECT * FROM $KNOWN, $EMIT", '', 'known');
};

subtest 'what is accepted' => sub {
	leaves("SELECT $CANCEL; SELECT $KNOWN", '', 'known');
	leaves("SELECT $EMIT; SELECT $NEW", 'k', 'known new');
	leaves("SELECT clock_timestamp(), random(), idem_hash('{}'), $NEW", '', 'known new');
	leaves("SELECT idem_uuid7(), own_read(), $NEW", '', 'known new');
	leaves("SELECT count($EMIT), $NEW FROM account WHERE id < 3", 'k k', 'known new');
	leaves("SELECT $KNOWN, $NEW", '', 'known new');
	leaves("SELECT $EMIT, (SELECT attempt FROM $KNOWN)", 'k', 'known');
	leaves("SELECT $EMIT FROM $NEW", 'k', 'known new');
	leaves("SELECT idem_uuid7(), unnest(ARRAY[1]) FROM $NEW", '', 'known new');
	leaves(q{SELECT idem_schedule('p', 'new', 'sms', jsonb_build_object('id', idem_uuid7()))}, '', 'known new');
	leaves("SELECT outbox_emit('t', 'k', 'e', to_jsonb($NEW))", 'k', 'known new');
};

subtest 'several rows' => sub {
	my $joined = $counted =~ s/WHERE .*(?= ORDER)/JOIN consent USING (id) WHERE wants_sms/r;
	my ($limited, $both) = map { s/ORDER BY id\K/ LIMIT 2/r } $counted, $joined;

	for my $case ([ $counted, '1 2 3 4 5 6' ], [ $joined, '2 4 6' ], [ $limited, '1 2' ], [ $both, '2 4' ])
	{
		my ($query, $keys) = @$case;

		leaves(fetching_one_row($query), $keys, 'known');
		leaves(fetching_one_row($query =~ s/outbox_emit\(.*?\)/$FOR_ROW/r), '', "known $keys");
	}
	leaves(fetching_one_row("SELECT $EMIT FROM account"), 'k', 'known');
	leaves(fetching_one_row("SELECT $FOR_ROW FROM account"), '', 'known 6');
	leaves("SELECT count($EMIT) FROM account LIMIT 2", 'k k k k k k', 'known');
	leaves("UPDATE account SET balance = 1 WHERE id < 3 RETURNING (SELECT attempt FROM $FOR_ROW)", '', 'known 2 1');

	leaves("SELECT count(*) FROM (SELECT $EMIT FROM account OFFSET 4) AS done", 'k k k k k k', 'known');
	leaves("SELECT count(*) FROM (SELECT DISTINCT balance, $EMIT FROM account) AS done", 'k k k k k k', 'known');
	leaves($counted =~ s/account/(SELECT DISTINCT account.* FROM account, consent ORDER BY id OFFSET 4) AS chosen/r,
		'5 6', 'known');

	# A known key gives no row, so a LIMIT counts only new calls.
	leaves($limited =~ s/outbox_emit\(.*?\)/$FOR_ROW/r x 2, '', 'known 1 2 3 4');
	# The setting has the planner join in the written order, which it may also choose by itself.
	leaves("SET join_collapse_limit = 1;
		SELECT count(*) FROM account CROSS JOIN $FOR_ROW JOIN consent USING (id) WHERE wants_sms",
		'', 'known 6 5 4 3 2 1');
};

done_testing();
