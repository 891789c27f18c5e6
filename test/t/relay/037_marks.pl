# What the relay does by itself for the sake of speed, and what has to come out
# as if a statement had done it: the text of JSON and of times, and marks.
#
# needs: kafka
# forms: extension plain

use strict;
use warnings FATAL => 'all';

use PostgreSQL::Test::Utils;
use Test::More;

use Idem::Cluster;
use Idem::Consumer;
use Idem::Kafka;
use Idem::Wait;

my $kafka = Idem::Kafka->new;
$kafka->create_topic('t', 2);
$kafka->create_topic('moved', 1);
my $node = Idem::Cluster->start_new('main', kafka => $kafka);
$node->wait_state('running');

sub unpublished { return $node->value('SELECT count(*) FROM idem.outbox WHERE published_at IS NULL') }

# Rows that Kafka does not acknowledge before what is done to them is done.
sub while_in_flight
{
	my ($rows, $insert, $done) = @_;

	$kafka->freeze;
	$node->value($insert);
	wait_until("$rows rows are in flight", sub { my $seen = $node->relay_status->{in_flight}; return ($seen == $rows, $seen) });
	$done->();
	$kafka->thaw;
	return;
}

# Text: strings with each kind of character at each place of the eight that are
# looked at together, numbers, empty things, values that are no object.
$node->value(<<'EOF_SQL');
INSERT INTO idem.outbox (topic, partition_key, payload)
SELECT 't', 'text', jsonb_build_object(repeat('k', n) || c, ARRAY[repeat('v', n) || c || repeat('w', 17 - n), c || c])
  FROM generate_series(0, 17) AS n, unnest(ARRAY[E'\x01', E'\b', E'\f', E'\n', E'\r', E'\t', E'\x1f', ' ', '!', '"', '#', '/', '[', '\', ']', E'\x7f', U&'\0080', U&'\00e9', U&'\20ac', U&'\+01F600', 'x']) AS c;
INSERT INTO idem.outbox (topic, partition_key, payload)
SELECT 't', 'text', payload::jsonb
  FROM unnest(ARRAY['{}', '[]', '""', 'null', 'true', 'false', '0', '-0', '1.50', '1e400', '-1e-30', '12345678901234567890.000', '"a"', '[[]]', '[{}]', '[[], {}, [[1], []], null]',
	'{"a": {}, "b": [], "c": {"d": [{"e": null}]}}', '{"": ""}', '[1, "two", [3, {"four": [5]}], false]']) AS payload;
INSERT INTO idem.outbox (topic, partition_key, created_at)
SELECT 't', 'time', created_at::timestamptz
  FROM unnest(ARRAY['2026-11-30 12:00:00.000001+00', '2024-02-29 23:59:59.999999+00', '1970-01-01+00', '1969-12-31 23:59:59.5+00', '1999-12-31 23:59:59.999999+00', '2000-01-01+00', '0001-01-01+00', '1600-03-01 00:00:00.25+00']) AS created_at;
EOF_SQL
$node->wait_published;
my @rows = $node->outbox;
my %record = map { scalar header($_, 'ce_id') => $_ } read_topic($kafka, 't');
cmp_ok(scalar @rows, '>', 400, 'a lot of rows');
is(join("\n", map { $record{ $_->{event_id} }{value} // 'NULL' } @rows), join("\n", map { $_->{value} // 'NULL' } @rows), 'JSON is sent as jsonb::text has it');
is(join("\n", map { header($record{ $_->{event_id} }, 'ce_time') } @rows), join("\n", map { $_->{created_at} } @rows), 'ce_time is created_at in UTC');
is(join(' ', map { "$record{ $_->{event_id} }{partition}/$record{ $_->{event_id} }{offset}" } @rows), join(' ', map { "$_->{partition}/$_->{offset}" } @rows), 'rows are marked with the partition and the offset that they have');

# Marks of rows of an ordinary size are HOT updates, also those of one at a time.
sub updates_counted
{
	return split /\|/, $node->value_at_rest(q(SELECT sum(n_tup_upd), sum(n_tup_hot_upd) FROM pg_stat_user_tables WHERE relname ~ '^outbox_\d\d$'));
}
my (undef, $hot_before) = updates_counted();
$node->value(q(INSERT INTO idem.outbox (topic, payload) SELECT 't', to_jsonb(repeat('x', 200)) FROM generate_series(1, 100)));
$node->wait_published;
$node->emit('t', payload => '"' . 'y' x 200 . '"') && $node->wait_published foreach 1 .. 5;
my ($updates, $hot) = updates_counted();
is($updates, @rows + 105, 'each mark is counted as one update');
is($hot - $hot_before, 105, 'marks are HOT updates');

# Rows that are changed, moved away, deleted or locked while they are in flight.
# The first row of a partition goes alone; the one before it may have gone through the probe.
foreach (1 .. 2)
{
	$node->emit('moved', payload => '0');
	$node->wait_published;
}
$node->value(q{SELECT setval('idem.outbox_seq', 3000000)});
while_in_flight(4, q(INSERT INTO idem.outbox (seq, topic, payload) SELECT 1000000 + i, 'moved', to_jsonb(i) FROM generate_series(1, 4) AS i),
	sub {
		$node->value(q(UPDATE idem.outbox SET aggregate_type = 'changed' WHERE seq = 1000001));
		$node->value(q(DELETE FROM idem.outbox WHERE seq = 1000002));
		$node->value(q(UPDATE idem.outbox SET published_at = 'epoch' WHERE seq = 1000003));
	});
$node->wait_published;
is($node->value(q(SELECT string_agg(seq || ' ' || (published_at = 'epoch') || ' ' || coalesce(kafka_offset::text, 'none'), ', ' ORDER BY seq) FROM idem.outbox WHERE topic = 'moved' AND seq > 1000000)),
	'1000001 false 2, 1000003 true none, 1000004 false 5', 'a row that was changed is marked, one that is marked already is left alone');

my $locker = $node->session;
while_in_flight(2, q(INSERT INTO idem.outbox (seq, topic, payload) SELECT 2000000 + i, 'moved', to_jsonb(i) FROM generate_series(1, 2) AS i),
	sub {
		$locker->query('BEGIN');
		$locker->query(q(UPDATE idem.outbox SET aggregate_type = 'changed' WHERE seq = 2000001));
	});
wait_until('the mark waits for the row',
	sub { my $seen = $node->value(q(SELECT count(*) FROM pg_stat_activity WHERE 'idem relay' IN (backend_type, usename) AND wait_event_type = 'Lock')); return ($seen, $seen) });
$locker->query('COMMIT');
$node->wait_published;
is($node->value(q(SELECT count(*) FROM idem.outbox WHERE seq > 2000000 AND published_at IS NOT NULL AND kafka_offset IS NOT NULL)), '2', 'a row that another session changes meanwhile is marked');

# What the operator put on the table keeps its meaning.
$node->alter(<<'EOF_SQL');
CREATE INDEX by_published_at ON idem.outbox (published_at);
CREATE TABLE seen (seq bigint, published_at timestamptz);
GRANT INSERT ON seen TO PUBLIC;
EOF_SQL
$node->emit('t', payload => '"indexed"');
$node->wait_published;
is($node->value(q(SET enable_seqscan = off; SET enable_bitmapscan = off; SELECT count(*) FROM idem.outbox WHERE published_at > now() - interval '1 day' AND payload = '"indexed"')), '1', 'an index on a column that a mark sets knows of the mark');
$node->alter('DROP INDEX idem.by_published_at');

$node->alter(<<'EOF_SQL');
CREATE FUNCTION see() RETURNS trigger LANGUAGE plpgsql AS $$
BEGIN INSERT INTO public.seen VALUES (NEW.seq, NEW.published_at); RETURN NEW; END $$;
CREATE TRIGGER see BEFORE UPDATE ON idem.outbox FOR EACH ROW EXECUTE FUNCTION see();
EOF_SQL
my $id = $node->emit('t', payload => '"triggered"');
$node->wait_published;
is($node->value("SELECT count(*) FROM seen JOIN idem.outbox USING (seq, published_at) WHERE event_id = '$id'"), '1', 'a trigger fires for a mark');
$node->drop_trigger('see');

$node->alter(q(ALTER TABLE idem.outbox ADD CONSTRAINT never CHECK (event_type <> 'never' OR published_at IS NULL)));
$node->emit('t', key => 'never', event_type => 'never', payload => '1');
wait_until('the mark is refused', sub { my $seen = $node->relay_status->{last_error}; return (scalar($seen =~ /"never"/), $seen) });
is(unpublished(), '1', 'a constraint refuses a mark');
unlike($node->relay_status->{last_error}, qr/Failing row/, 'the status does not quote the row');
$node->alter('ALTER TABLE idem.outbox DROP CONSTRAINT never');
$node->wait_published;
pass('and the row is marked when it no longer does');

my $worker = $node->relay_status->{pid};
$node->alter(<<'EOF_SQL');
CREATE FUNCTION object() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN RAISE 'not at the commit'; END $$;
CREATE CONSTRAINT TRIGGER object AFTER UPDATE ON idem.outbox INITIALLY DEFERRED FOR EACH ROW EXECUTE FUNCTION object();
EOF_SQL
$id = $node->emit('t', key => 'late', payload => '1');
wait_until('a deferred trigger refuses a mark', sub { my $seen = $node->relay_status->{last_error}; return ($seen eq 'not at the commit', $seen) });
$node->drop_trigger('object');
$node->wait_published;
is(scalar(grep { header($_, 'ce_id') eq $id } read_topic($kafka, 't')), 1, 'its event is not sent again');
is($node->relay_status->{pid}, $worker, 'and the relay goes on');

# ---- marks that keep failing ----

my $log_from;

sub times_logged
{
	my ($pattern) = @_;

	return scalar(() = PostgreSQL::Test::Utils::slurp_file($node->logfile, $log_from) =~ /$pattern/g);
}

# Writes 200 events, and returns the status once Kafka has them and their marks have met the error.
sub fail_marks
{
	my ($error) = @_;

	$log_from = -s $node->logfile;
	$node->value(q{SELECT count(outbox_emit('t', 'stuck', 'stuck', '"private"')) FROM generate_series(1, 200)});
	return wait_until("marks fail with $error", sub {
		my ($seen) = $node->rows(q{SELECT unmarked, coalesce(last_error, '') AS last_error FROM idem.relay_status});
		return ($seen->{unmarked} == 200 && $seen->{last_error} =~ $error && $seen, $seen);
	});
}

my $began = time;
$node->alter(q{SET client_min_messages = error;
	CREATE PUBLICATION filtered FOR TABLE idem.outbox WHERE (topic = 't') WITH (publish_via_partition_root)});
like(fail_marks(qr/cannot update table/)->{last_error}, qr/publication WHERE/, 'the status blames a publication');
wait_until('the marks are tried again', sub { return times_logged(qr/ERROR:  cannot update/) >= 3 });
cmp_ok(times_logged(qr/ERROR:  cannot update/), '<=', time - $began + 2, 'the server logs one error a second');
is(times_logged(qr/Z DETAIL:  Column used in the publication/), 1, 'idem-relay logs the cause once') if $node->{plain};
$node->alter('DROP PUBLICATION filtered');
$node->wait_published;

$node->alter(<<'EOF_SQL');
CREATE FUNCTION quote() RETURNS trigger LANGUAGE plpgsql AS $$
BEGIN RAISE 'refused with %', TG_ARGV[0] USING ERRCODE = TG_ARGV[0], DETAIL = NEW.payload; END $$;
CREATE TRIGGER quote BEFORE UPDATE ON idem.outbox FOR EACH ROW EXECUTE FUNCTION quote('55000');
EOF_SQL
is(fail_marks(qr/refused with 55000/)->{last_error}, 'refused with 55000', "a trigger's detail is not in the status");
is(times_logged(qr/Z DETAIL:.*private/), 0, "nor in idem-relay's log") if $node->{plain};
$node->drop_trigger('quote');
$node->wait_published;

$node->alter(q{CREATE TRIGGER quote BEFORE UPDATE ON idem.outbox FOR EACH ROW WHEN (OLD.event_type = 'stuck')
	EXECUTE FUNCTION quote('P0001')});
$began = time;
fail_marks(qr/refused with P0001/);
$node->emit('t', payload => '1');
ok(wait_until('only they are left', sub { return unpublished() == 200 }), 'an event is marked behind 200 that fail');

# All but the first can be marked now.
my $first = $node->value('SELECT min(seq) FROM idem.outbox WHERE published_at IS NULL');
$node->alter(qq{CREATE OR REPLACE TRIGGER quote BEFORE UPDATE ON idem.outbox FOR EACH ROW WHEN (OLD.seq = $first)
	EXECUTE FUNCTION quote('P0001')});
ok(wait_until('only it is left', sub { return unpublished() == 1 }), 'a row that fails again lets the others go first');
cmp_ok(times_logged(qr/ERROR:  refused/), '<=', 220 + 2 * (time - $began), 'each row has cost about one error');
is(scalar(grep { ($_->{key} // '') eq 'stuck' } read_topic($kafka, 't')), 600, 'none of these events was sent twice');

$node->stop;
done_testing;
