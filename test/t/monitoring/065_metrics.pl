# The figures follow what happens: a broker that is away, a pause, a missing topic, a parked event.
# A member of pg_monitor sees them, whatever is locked, and the files for Prometheus fit them.
#
# needs: kafka
# forms: extension
# release: plain

use strict;
use warnings FATAL => 'all';

use File::Basename qw(dirname);
use JSON::PP qw(decode_json);
use PostgreSQL::Test::Utils;
use Test::More;

use Idem::Cluster;
use Idem::Kafka;
use Idem::Readme;
use Idem::Session;
use Idem::Wait;

my $root = dirname(__FILE__) . '/../../..';
my $kafka = Idem::Kafka->new;
$kafka->create_topic('t', 1);
my $node = Idem::Cluster->start_new('main', kafka => $kafka);
$node->value('CREATE ROLE watcher LOGIN IN ROLE pg_monitor');
my $watcher = watcher();

# ---- the queries for postgres_exporter ----

# Each has a row, but for topics that have trouble, and all of its columns have a value.
my $queries = slurp_file("$root/examples/monitoring/postgres_exporter.yaml");
my %query = $queries =~ /^(\w+):\n  query: \|\n((?:    .*\n)+)/mg;
is(scalar keys %query, 12, 'the file has twelve queries');

sub no_value
{
	my ($name) = @_;

	return $watcher->query("SELECT count(*) || ' rows, without a value: ' || count(*) FILTER (WHERE NOT (q IS NOT NULL)) FROM ($query{$name}) AS q");
}
$node->emit('t', payload => 0);
$node->wait_published;
$node->value(q{SELECT inbox_fail('wallet', 't', 0, 0, 'bad', max_attempts => 1)});
is(metric('idem_inbox_dead_letters') . ' ' . metric('idem_consumer_dead_letters'), '1 1', 'a dead letter is counted');
my $letters = "SELECT consumer, dead_letters, requeued_letters FROM ($query{idem_consumer}) AS q";
is($watcher->query($letters), 'wallet|1|0', 'the exporter has it as open');
$node->value(q{SELECT inbox_requeue('wallet', topic => 't')});
is($watcher->query($letters), 'wallet|1|1', 'and then as requeued too');
my %rows = (idem_retention => 2, idem_relay_failures => 5, idem_topic => 0, idem_topic_stopped => 0, idem_citus => 0,
	idem_operation => 0);
is(no_value($_), ($rows{$_} // 1) . ' rows, without a value: 0', "query $_") foreach sort keys %query;

# The files name figures that the exporter gives, and it gives all that the view has.
my $part;
my @given;
foreach my $line (split /\n/, $queries)
{
	$part = $1 if $line =~ /^(\w+):$/;
	push @given, "${part}_$1" if $line =~ /^    - (\w+): \{usage: (?:GAUGE|COUNTER)/;
	push @given, map { "${part}_$1_$_" } qw(bucket count sum) if $line =~ /^    - (\w+): \{usage: HISTOGRAM/;
}
is(join(' ', sort @given), $watcher->query(q{SELECT string_agg(DISTINCT name, ' ' ORDER BY name) FROM (SELECT name COLLATE "C" FROM idem.metrics UNION VALUES ('idem_citus_setup_missing'), ('idem_operation_failing_seconds'), ('idem_topic_parked_rows'), ('idem_topic_stopped_seconds')) AS m}), 'the exporter has all figures');
my %known = map { $_ => 1 } @given, split ' ', $node->value(q{SELECT string_agg(proname, ' ') FROM pg_proc WHERE proname ~ '^(idem|inbox|outbox)_'});
my %is_tried;    # the statements that the files advise
foreach my $file (qw(alerts.yml dashboard.json))
{
	my $text = slurp_file("$root/examples/monitoring/$file");

	is(join(' ', grep { !$known{$_} } $text =~ /(?<![\w.])((?:idem|inbox|outbox)_(?!audit_)\w+)/g), '', "$file names no other figure or function");
	$is_tried{$_} = 0 foreach $text =~ /\b(SELECT [^;]+;)/g;
}

# What the advised statement that has this text returns.  An alert about a consumer is about "wallet".
sub advised
{
	my ($text) = @_;
	my ($statement, @others) = grep { index($_, $text) >= 0 } keys %is_tried;

	die "not exactly one statement has \"$text\"" if !$statement || @others;
	$is_tried{$statement} = 1;
	return $node->value($statement =~ s/\{\{ \$labels\.consumer \}\}/wallet/r);
}

# The dashboard's settings.  test/long/monitoring/alerts.pl evaluates its queries.
my $dashboard = decode_json(slurp_file("$root/examples/monitoring/dashboard.json"));
my @panels = @{ $dashboard->{panels} };
my %queries_of = map { $_->{title} => [ map { $_->{expr} } @{ $_->{targets} // [] } ] } @panels;

# Grafana gives a missing value the colour of the first step.
foreach my $panel (grep { $_->{type} eq 'stat' } @panels)
{
	is_deeply([ @{ $panel->{fieldConfig}{defaults}{thresholds}{steps} }[ 0, 1 ] ],
		[ { color => 'red', value => undef }, { color => 'green', value => 0 } ],
		"$panel->{title} is red without data, and green at 0");
}
like($queries_of{'Relay state'}[0], qr/"no primary reports"/, "the relay's panel names an outage");

# At 1,440 pixels, a column of the grid holds about seven characters, and a panel's margins and menu take eight.
is(join(', ', map { $_->{title} } grep { length $_->{title} > 7 * $_->{gridPos}{w} - 8 } @panels),
	'', 'each title fits');
ok($_->{options}{text}{titleSize}, "$_->{title} does not shrink its names")
	foreach grep { $_->{type} eq 'stat' && $_->{fieldConfig}{defaults}{unit} eq 's' } @panels;
like($_, qr/\[5m\]\) > 0\)$/, 'idle series and NaN are left out before errors are summed')
	foreach @{ $queries_of{'Publishing errors per minute'} };

my ($job) = grep { $_->{name} eq 'job' } @{ $dashboard->{templating}{list} };
ok($job && $job->{includeAll} && $job->{current}{value} eq '$__all' && $job->{allValue} eq '.*',
	'all jobs are chosen by default');
is(join(' ', grep { !/job=~"\$job"/ } map { /\b(idem_\w+(?:\{.*?\})?)/g } map {@$_} values %queries_of),
	'', "each of idem's metrics is limited to the chosen jobs");

# Each alert leads to a section of the manual.  In a release's archive, the path follows the repository's address.
foreach my $rule (slurp_file("$root/examples/monitoring/alerts.yml") =~ /^ +- alert: (.*?)(?=^ +- \w+: |\z)/msg)
{
	my ($alert) = $rule =~ /^(\w+)/;
	my ($page, $anchor) = $rule =~ m{^ +runbook_url: (?:https://\S+/)?(docs/[\w-]+\.md)#([\w-]+)$}m;
	my @headings = $page && -f "$root/$page" ? slurp_file("$root/$page") =~ /^#+ (.*)$/mg : ();

	ok(scalar(grep { (lc =~ s/[^\w\- ]//gr =~ tr/ /-/r) eq $anchor } @headings), "$alert has a runbook_url whose section exists");
}

my @listings = map { blocks($_, 'sql') } 'Status and metrics', 'A health check for scripts';
is(scalar @listings, 3, 'docs/monitoring.md has three statements');
my ($status_listing, $topics_listing, $health_listing) = @listings;
is($watcher->query($health_listing), '', "the manual's health check passes while nothing waits");

# ---- faults ----

# What the figures say of waiting events has to be what the table says.
my $truth = q{SELECT count(*), min(created_at) FROM idem.outbox WHERE published_at IS NULL AND parked_at IS NULL};

sub figures_are_true
{
	my ($when) = @_;

	wait_until("$when: the figures are true", sub { my $seen = $watcher->query('SELECT waiting, oldest FROM idem.outbox_waiting()'); return ($seen eq $node->value($truth), $seen) });
	pass("$when: how many wait, and since when");
	return;
}

sub metric { return $watcher->query("SELECT coalesce(sum(value), -1) FROM idem.metrics WHERE name = '$_[0]'") }

sub metric_at_rest
{
	my ($name) = @_;

	return $node->while_relay_held(sub { return metric($name) });
}

sub health { return $watcher->try("SELECT idem_health('$_[0]'" . ($_[1] ? ', each_topic => true)' : ')')) }

# How many events Kafka has stored after at most so long.
sub stored_within { return $watcher->query("SELECT value FROM idem.metrics WHERE name = 'idem_publish_seconds_bucket' AND labels->>'le' = '$_[0]'") }

figures_are_true('nothing waits');
is(health('0 s')->{sqlstate}, '', 'nothing waits: healthy');

$kafka->freeze;
$node->emit('t', key => 'k', payload => $_) foreach 1 .. 3;
figures_are_true('the broker is away');
cmp_ok(metric('idem_relay_stalled_seconds'), '>', 0, 'the broker is away: nothing is published');
is(health('1 h')->{sqlstate}, '', 'not for long enough');
is(health('0 s')->{sqlstate}, 'ID007', 'long enough: an error');
wait_until('the relay has sent them', sub { return $node->relay_status->{in_flight} });
cmp_ok(metric('idem_outbox_in_flight_bytes'), '>', 0, 'they are in flight, with bytes');
my $stored = stored_within('+Inf');
# as if the events had waited for longer
$node->value(q{SELECT outbox_emit('t', 'old', 'e', '{}'); UPDATE idem.outbox SET created_at = created_at - interval '20 s' WHERE partition_key = 'old'});
$kafka->thaw;
$node->wait_published;
wait_until('the histogram has the events', sub { my $n = stored_within('+Inf'); return ($n >= $stored + 4, $n) });
cmp_ok(stored_within('+Inf'), '>', stored_within(10), 'and one that took longer than 10 seconds');
cmp_ok(metric('idem_publish_seconds_sum'), '>', 20, 'so they took more than 20 seconds in all');
# An application says when its events were written.
$stored = stored_within('+Inf');
$node->value(q{INSERT INTO idem.outbox (topic, created_at) SELECT 't', '4713-01-01 BC' FROM generate_series(1, 20)});
$node->wait_published;
wait_until('the histogram has these events', sub { my $n = stored_within('+Inf'); return ($n >= $stored + 20, $n) });
cmp_ok(metric('idem_publish_seconds_sum'), '<', 21 * 86400, 'each counts as a day at most');
figures_are_true('the broker is back');
is(metric_at_rest('idem_relay_stalled_seconds'), 0, 'the broker is back: events are published');
is(health('0 s')->{sqlstate}, '', 'the broker is back: healthy');

# Others go on while events wait for their topic.
$node->emit('missing', key => $_, payload => 1) foreach 1 .. 3;
wait_until('Kafka has said that the topic is missing', sub { my $n = metric('idem_relay_stopped_topics'); return ($n == 1, $n) });
$node->value(q{SELECT outbox_emit('t', 'k', 'e', to_jsonb(i)) FROM generate_series(1, 500) AS i});
figures_are_true('a topic is missing');
is($watcher->query(q{SELECT string_agg(topic || ': ' || cause, '; ') FROM idem.stopped_topics}), 'missing: topic "missing" does not exist', 'the view says which, and why');
wait_until('and when it is tried again', sub { my $when = $watcher->query('SELECT next_try - since FROM idem.stopped_topics'); return (scalar($when =~ /^00:0/), $when) });
is(no_value('idem_topic_stopped'), '1 rows, without a value: 0', 'query idem_topic_stopped');
my $stopped_since = $watcher->query('SELECT since FROM idem.stopped_topics');
my $missing = qr/topic "missing" does not exist/;
my $time = qr/\d{4}-[^|\n]+/;
my $started_at = $node->value('SELECT started_at FROM idem.relay_status');
my $worker = $node->relay_status->{pid};
$node->value("SELECT pg_terminate_backend($worker)");
# A new worker first shows the last one's state and error, and then "running" until Kafka has answered it.
wait_until('a new worker has heard of the missing topic itself', sub {
	my $error = $watcher->query(
		"SELECT last_error FROM idem.relay_status WHERE started_at > '$started_at' AND last_error_at > started_at");

	return (scalar($error =~ $missing), $error);
});
is($watcher->query('SELECT since FROM idem.stopped_topics'), $stopped_since, 'another worker does not make its events younger');
$node->while_relay_held(sub {
	like(advised('state, hint, last_error'), qr/^retrying\|[^|]+\|[^|]*$missing[^|]*$/, 'advice: the state, a hint and the error');
	like(advised('hint, last_error, last_error_at'), qr/^[^|]+\|[^|]*$missing[^|]*\|$time$/, 'advice: the error and its time');
	like(advised('idem_pending_events'), qr/^missing\|3\|$time$/m, 'advice: how many events of the topic wait');
	like(advised('stopped_topics'), qr/^missing\|$missing$/, 'advice: the stopped topic');
	like($watcher->query($topics_listing), qr/^missing\|$missing\|\Q$stopped_since\E\|/, 'the manual: the stopped topic');
	return;
});
is(health('1 h', 1)->{sqlstate} . health('1 h')->{sqlstate}, '', 'not for long enough');
my $seen = wait_until('a single topic is an error for those who ask for it', sub {
	$node->emit('t', payload => 1);
	my $said = health('1 s', 1);

	return ($said->{error} =~ /events of some topics wait to be published/ && $said, $said->{error});
});
is($seen->{sqlstate}, 'ID007', 'it has a code of its own');
like($seen->{error}, qr/missing/, 'which says what is missing');
$kafka->create_topic('missing', 1);
$node->wait_published;
figures_are_true('the topic is there');
wait_until('no topic stands still', sub { my $left = $watcher->query('SELECT count(*) FROM idem.stopped_topics'); return ($left == 0, $left) });

# A parked event does not wait, and those behind it do.
$node->value(q{INSERT INTO idem.outbox (topic, partition_key, payload, parked_at, last_error) VALUES ('t', 'held', '1', now(), 'too large')});
$node->emit('t', key => 'held', payload => 2);
wait_until('the key is held', sub { my $held = $watcher->query('SELECT held_keys FROM idem.relay_status'); return ($held == 1, $held) });
figures_are_true('an event is parked');
is(metric('idem_outbox_parked_rows') . ' ' . metric('idem_topic_parked_rows') . ' ' . metric('idem_relay_held_keys'), '1 1 1', 'an event is parked: the figures say so');
is(no_value('idem_topic'), '1 rows, without a value: 0', 'query idem_topic');
like(advised('parked_at IS NOT NULL'), qr/^[-0-9a-f]{36}\|t\|too large$/, 'advice: the parked event and its error');
$node->value('DELETE FROM idem.outbox WHERE parked_at IS NOT NULL');
$node->wait_published;
figures_are_true('it is given up');
is(metric('idem_outbox_parked_rows') . ' ' . metric_at_rest('idem_relay_held_keys'), '0 0', 'it is given up: the figures say so');

# A pause, which another worker and another server know of.
$node->value(q{SELECT idem_pause(reason => 'for a test')});
is(health('0 s')->{sqlstate}, '', 'paused: healthy while nothing waits');
$node->emit('t', payload => $_) foreach 1 .. 2;
figures_are_true('paused');
my $answer = health('1 h');
is($answer->{sqlstate}, 'ID007', 'paused with events that wait: an error at once');
like($answer->{error}, qr/state "paused"/, 'and it says why');
is($watcher->try($health_listing)->{sqlstate}, 'ID007', "the manual's health check fails too");
like($watcher->query($status_listing), qr/^paused\|operator: for a test\|[^|]*\|[^|]+\|2\|[^|]*idem_resume.*\|$time$/,
	'the manual: the state, its reason, how many wait, a hint, and when the last event was published');
like(advised('reason, hint'), qr/^operator: for a test\|.*idem_resume/, 'advice: the reason of the pause, and how to end it');
$watcher->quit;
$node->restart;
$watcher = watcher();
figures_are_true('paused, after a restart');

# ---- many rows, and locks ----

# From 10,000 rows on, the number is an estimate; the oldest one is not.
$node->value(q{INSERT INTO idem.outbox (topic, payload, published_at) SELECT 't', to_jsonb(i), CASE WHEN i % 2 = 0 THEN now() END FROM generate_series(1, 40000) AS i});
my ($number, $since) = split /\|/, $watcher->query('SELECT waiting, oldest FROM idem.outbox_waiting()');
my ($waiting, $first) = split /\|/, $node->value($truth);
is($since, $first, 'many rows: since when');
cmp_ok(abs($number - $waiting), '<', $waiting / 5, "many rows: an estimate of $waiting") or diag $number;

my $leaf = $node->value(q{SELECT 'idem.outbox_' || lpad(idem.outbox_slot()::text, 2, '0')});
my $locker = $node->session;
$locker->query("BEGIN; LOCK TABLE $leaf");
is($watcher->query('SELECT state, waiting FROM idem.relay_status'), 'paused|', 'a leaf is locked: the view answers, and does not say that nothing waits');
$locker->query('ROLLBACK');
$locker->quit;
$node->value('SELECT idem_resume()');
$node->wait_published;
figures_are_true('all is published');

# ---- the other statements that the alerts and the dashboard advise ----

my $event = '0195a1c2-7b00-7000-8000-000000000000';
$node->value(q{SELECT idem_try_insert('42', 'order-1', sha256('x'), 'pay')});
$node->value(qq{INSERT INTO idem.outbox (event_id, topic, partition_key, event_type, payload) VALUES ('$event', 't', '8812', 'paid', '1')});
$node->wait_published;
like(advised("'IN_PROGRESS'"), qr/^pay\|$time$/, 'advice: the operation that is in progress');
like(advised('idem_trace('), qr/^order-1\|pay\|$time\|IN_PROGRESS\|.*$/, "advice: a customer's request");
like(advised('idem_find_events'), qr/^$event\|paid\|t\|8812\|.*$/, "advice: an order's event");
like(advised('idem_trace_event'), qr/^\|published\|$time\|\|t\|0\|\d+$/m, 'advice: what became of an event');
$node->value(q{SELECT idem_mark_unknown('42', 'order-1', attempt, 'timeout') FROM idem.idempotency});
is(advised('idem.unresolved'), 'pay|timeout|1', 'advice: the UNKNOWN records by reason');
is(advised('unknown_at IS NOT NULL'), 'pay|UNKNOWN|timeout|1', 'advice: the open records that have been UNKNOWN');

# Besides its requeued dead letter, the consumer gets a new one, and a message that it will try again.
$node->value(q{SELECT inbox_fail('wallet', 't', 0, 1, 'KeyError: amount', max_attempts => 1)});
$node->value(q{SELECT inbox_fail('wallet', 't', 0, 2, 'KeyError: amount')});
is(advised('inbox_attempt'), 'wallet|1|1', 'advice: the messages that are being retried');
is(advised('SELECT cause, count'), 'KeyError|1', 'advice: the dead letters that are not requeued');
is(advised("state = 'requeued'"), 't||1', 'advice: those that are');
is(join(' ', sort split /\n/, advised('SELECT consumer, cause')), 'wallet|KeyError|1 wallet|other|1', 'advice: all, by cause');

$node->while_relay_held(sub { $node->value('GRANT SELECT ON idem.outbox TO PUBLIC') });
like(advised('idem.extra_rights'), qr/^PUBLIC\|[^|]*idem\.outbox\|SELECT$/, 'advice: an extra right');
is($node->while_relay_held(sub { return advised('revoke_extra_rights') }), 1, 'advice: it is revoked');
is(advised('setup_citus'), '', 'advice: without Citus, its setup returns nothing');
is(join(' ', grep { !$is_tried{$_} } sort keys %is_tried), '', 'each advised statement has been tried');

is($watcher->try($_)->{sqlstate}, '42501', "what events and records say is not for pg_monitor: $_")
  foreach 'SELECT payload FROM idem.outbox', 'SELECT value FROM idem.dead_letter', 'SELECT context FROM idem.unresolved', 'SELECT idem_resume()';
$watcher->quit;
$node->stop;
done_testing;

sub watcher { return Idem::Session->new($node->connstr('postgres') . ' user=watcher') }
