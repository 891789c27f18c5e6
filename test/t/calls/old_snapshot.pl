# While an old snapshot keeps the index entries of past calls, a claim from a bookmark does not read them, and neither
# does a query for a metric that is about something else.
#
# forms: extension plain

use strict;
use warnings FATAL => 'all';

use JSON::PP qw(decode_json);
use List::Util qw(uniq);
use PostgreSQL::Test::Utils;
use Test::More;

use Idem::Cluster;

my $node = Idem::Cluster->start_new('main', preload => 0);
my $worker = $node->session;

sub plan_of
{
	my ($query) = @_;

	return decode_json($worker->query("EXPLAIN (ANALYZE, BUFFERS, FORMAT JSON) $query"))->[0]{Plan};
}

# ---- claims ----

$worker->query(q{SET idem.lease = '1h'});
my $dump = $node->session;
$dump->query('BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT 1');

# Past calls leave their row versions on other pages than their neighbors in the index have.
$node->value(<<'END');
SELECT FROM idem_schedule('past', 'model', 'sms');
INSERT INTO idem.idempotency
	SELECT past.* FROM idem.idempotency AS model, generate_series(1, 5000) AS n,
		jsonb_populate_record(model, jsonb_build_object(
			'idempotency_key', n, 'lease_expires_at', now() - interval '1 hour' - n * interval '1 s')) AS past
	ORDER BY md5(n::text);
END
$node->value('DELETE FROM idem.idempotency');
$node->value(q{SELECT count(*) FROM generate_series(1, 6) AS n, idem_schedule('p', n, 'sms')});

# The first run fills the session's caches.
sub buffers_of
{
	my ($statement) = @_;

	$worker->query($statement);
	my $plan = plan_of($statement);
	return $plan->{'Shared Hit Blocks'} + $plan->{'Shared Read Blocks'};
}

sub due_keys
{
	return $node->value(<<'END');
SELECT coalesce(string_agg(idempotency_key, ' ' ORDER BY idempotency_key), 'none')
FROM idem.idempotency WHERE lease_expires_at <= now()
END
}

# How long a bookmark lasts depends on the machine's speed, so this sets it.
my $claim_due = <<'END';
UPDATE worker SET bookmark =
	(idem_claim_due('sms', bookmark || jsonb_build_object('until', clock_timestamp() + '10 s'))).bookmark
END
$node->value('CREATE TABLE worker AS SELECT NULL::jsonb AS bookmark');

cmp_ok(buffers_of(q{SELECT idem_claim_stale('sms')}), '>', 4000, 'idem_claim_stale reads the past calls');
cmp_ok(buffers_of($claim_due), '<', 200, 'a claim from a bookmark does not');
is(due_keys(), '5 6', 'and takes the oldest call');
cmp_ok(buffers_of(q{SELECT idem_claim_newest('sms')}), '<', 200, 'nor does a claim of the newest call');
is(due_keys(), 'none', 'which takes the others');
cmp_ok(buffers_of($claim_due), '<', 200, 'nor the poll of an idle worker');
cmp_ok(buffers_of(<<'END'), '<', 200, 'also if it looks for the calls of another namespace');
SELECT claim.* FROM worker, idem_claim_calls('sms', 'live', '1 min',
	last_bookmark => worker.bookmark || jsonb_build_object('until', clock_timestamp() + '10 s')) AS claim
END

# The bookmark of an empty search tells when that began.
is($node->value(<<'END'), 't', 'a search from the start earns a bookmark that outlasts it, by at most nine times');
SELECT bool_or(until > ended) AND bool_and(until <= ended + 9 * (ended - began))
FROM (
	SELECT (bookmark ->> 'since')::timestamptz + '2 s' AS began, clock_timestamp() AS ended,
		(bookmark ->> 'until')::timestamptz AS until
	FROM unnest(array_fill('sms'::text, '{20}')) AS operation, idem_claim_due(operation, NULL)) AS searches
END

# ---- metrics ----

# The tables and functions that a plan has read.
sub sources
{
	my ($plan) = @_;

	return () unless $plan->{'Actual Loops'};
	return grep { defined } @$plan{ 'Relation Name', 'Function Name' }, map { sources($_) } @{ $plan->{Plans} // [] };
}

my %sources = (
	idem_outbox_missed_rows => 'relay_missed',
	idem_outbox_parked_rows => 'outbox_parked',
	idem_publish_seconds_count => 'relay_figures',
	idem_records_unknown => 'idempotency',
	idem_consumer_dead_letters => 'dead_letter');
foreach my $name (sort keys %sources)
{
	my $plan = plan_of("SELECT * FROM idem.metrics WHERE name = '$name'");
	is(join(' ', uniq sources($plan)), $sources{$name}, "$name reads nothing but its source");
}

my @scrape = slurp_file('examples/monitoring/postgres_exporter.yaml') =~ /^  query: \|\n((?:    .*\n)+)/mg;
my @of_records = grep { join(' ', sources(plan_of($_))) =~ /\bidempotency\b/ } @scrape;
is(@of_records . ' of ' . @scrape, '2 of 12', "the exporter's other queries don't read the records");

$dump->query('COMMIT');
$node->stop;
done_testing();
