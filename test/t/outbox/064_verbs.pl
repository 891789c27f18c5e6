# The commands of docs/troubleshooting.md, as they stand there, by a role that has only the rights of an
# operator.  What counts is what a Kafka consumer then reads.
#
# needs: kafka
# forms: extension
# release: plain

use strict;
use warnings FATAL => 'all';

use PostgreSQL::Test::Utils;
use Test::More;

use Idem::Cluster;
use Idem::Consumer;
use Idem::Events;
use Idem::Kafka;
use Idem::Readme;
use Idem::Session;
use Idem::Wait;

my $many = 50_000;
my $kafka = Idem::Kafka->new(acl => 1);
$kafka->create_topic('live', 1);
$kafka->create_topic('shop.orders', 1, 'max.message.bytes' => 2000);
my $node = Idem::Cluster->start_new('main', kafka => $kafka, conf => "idem.call_grace = 0\n");
$node->wait_state('running');
$node->value(q{CREATE ROLE shop_operator LOGIN; SELECT idem.grant_rights('operator', 'shop_operator')});
my $operator = Idem::Session->new($node->connstr('postgres') . ' user=shop_operator');

sub commands { return blocks($_[0], 'sql') }

# The values in a topic; those that are parked at first are large.
sub values_read { return join ' ', map { length $_->{value} > 999 ? 'large' : $_->{value} } read_topic($kafka, $_[0]) }

sub wait_for
{
	my ($id) = @_;

	wait_until("event $id is published", sub { return $node->value("SELECT published_at IS NOT NULL FROM idem.outbox WHERE event_id = '$id'") eq 't' });
	return;
}

sub failures_logged { return scalar(() = slurp_file($node->logfile) =~ /could not publish some events/g) }

sub stopped { return $operator->query(q{SELECT string_agg(topic || ': ' || cause, '; ') FROM idem.stopped_topics}) }

sub orders_waiting { return $node->value(q{SELECT count(*) FROM idem.outbox WHERE topic = 'shop.orders' AND published_at IS NULL}) }

# ---- parked events ----

# For each key one that Kafka refuses for the fifth time, and one behind it.
foreach my $key (7, 8)
{
	$node->value(qq{INSERT INTO idem.outbox (topic, partition_key, payload_bytes, attempts)
		SELECT 'shop.orders', 'order-$key', string_agg(sha512(i::text::bytea), ''), 4 FROM generate_series(1, 100) AS i});
	$node->emit('shop.orders', key => "order-$key", payload => $key);
}
my ($health) = commands('What to alert on');
my ($parked, $requeue, $shrink, $discard) = commands('Parked events');
wait_until('both events are parked', sub { my $seen = $operator->query($health); return (scalar $seen =~ /^idem_outbox_parked_rows\|2\|$/m, $seen) });
is(scalar(() = $operator->query($parked) =~ /\|shop\.orders\|order-[78]\|.*size/g), 2, 'the list has both, and why');
is(values_read('shop.orders'), '', 'nothing passes a parked event');
is($operator->query($discard), 1, 'one is discarded');
wait_until('the event behind it is published', sub { my $seen = values_read('shop.orders'); return ($seen eq '7', $seen) });
$kafka->configure_topic('shop.orders', 'max.message.bytes' => 100000);
is($operator->query($requeue), 1, 'the other is requeued');
$node->wait_published;
is(values_read('shop.orders'), '7 large 8', 'and goes before the one behind it');

# One that is too large for a topic whose limit stays.
$kafka->create_topic('shop.small', 1, 'max.message.bytes' => 2000);
my $oversized = $node->value(q{INSERT INTO idem.outbox (topic, partition_key, payload, attempts)
	SELECT 'shop.small', 'k', jsonb_build_object('n', 1, 'attachment', string_agg(sha512(i::text::bytea), '')), 4
	FROM generate_series(1, 100) AS i RETURNING event_id});
$node->emit('shop.small', key => 'k', payload => 2);
wait_until('it is parked', sub { $operator->query("SELECT state FROM idem_trace_event('$oversized')") eq 'parked' });
my $all_held = q{SELECT value FROM idem.metrics WHERE name = 'idem_outbox_all_held'};
wait_until('only its key waits, which need not page', sub { $operator->query($all_held) == 1 });
$node->while_relay_held(sub {
	$node->emit('shop.small', key => 'free', payload => 0);
	is($operator->query($all_held), 0, 'unless the relay stalls, and another key waits too');
	$node->value(q{INSERT INTO idem.outbox (topic, partition_key, payload) SELECT 'shop.small', 'k', '3' FROM generate_series(1, 10000)});
	is($operator->query($all_held), 0, 'also behind many held events');
	$node->value(q{DELETE FROM idem.outbox WHERE topic = 'shop.small' AND payload = '3'});
});
wait_until('the other key is published', sub { values_read('shop.small') eq '0' });
$node->value($shrink =~ s/[-0-9a-f]{36}/$oversized/r);
$operator->query($requeue =~ s/shop\.orders/shop.small/r);
$node->wait_published;
is(values_read('shop.small'), '0 {"n": 1} 2', 'a shrunk event keeps its place');

# The next events of the topic are tried alone, and none of them fails.
my $failures = failures_logged();
wait_for($node->emit('shop.orders', key => 'healthy', payload => '"well"')) foreach 1 .. 5;
is(failures_logged(), $failures, 'the log tells of no failure when there is none');

# ---- events of a topic that Kafka does not have ----

my $misspelt = $node->emit('shop.oders', key => 'order-9', payload => 1);
$node->emit('shop.oders', key => 'order-9', payload => 2);
wait_until('the view says what waits, and why', sub { my $seen = stopped(); return ($seen eq 'shop.oders: topic "shop.oders" does not exist', $seen) });
my ($move) = commands('A missing or misspelt topic');
my $pending = q{SELECT topic, payload FROM idem.outbox WHERE partition_key = 'order-9' ORDER BY seq};
is($node->value("BEGIN; $move $pending; ROLLBACK"), "shop.orders|1\nshop.orders|2",
	'its events can be written again to the right one');
my $overtaken = $move =~ s/(?=PERFORM idem_discard)/PERFORM outbox_emit('shop.oders', 'order-9', 'late', '3');\n/r;
like(($node->psql('postgres', $overtaken))[2], qr/expected/, 'but not if one has arrived that has no copy');
is($operator->query(q{SELECT idem_discard(topic => 'shop.oders', dry_run => true)}), 2, 'its events can be discarded');

# Their number changes between the count of idem_discard and the end of its DELETE.
my $deleter = Idem::Session->new($node->connstr('postgres'));
my $third = $node->emit('shop.oders', key => 'order-9', payload => 3);
$deleter->query("BEGIN; DELETE FROM idem.outbox WHERE event_id = '$third'");
$operator->send(q{SELECT idem_discard(topic => 'shop.oders', reason => 'All are copied.', expected => 3)});
$node->wait_blocked($operator, 'the discard has counted');
$deleter->query('COMMIT');
like($operator->answer->{error}, qr/would change, which is 2/, 'expected is compared with what was deleted');
is($operator->query(qq{SELECT idem_discard(event_id => '$misspelt', reason => 'The topic was misspelt.')}), 1, 'one of them is');

# Somebody makes the topic while the other is being discarded.
$operator->query('BEGIN');
is($operator->query(q{SELECT idem_discard(topic => 'shop.oders', reason => 'The topic was misspelt.')}), 1, 'the other is being discarded');
$kafka->create_topic('shop.oders', 1);
my $late = $node->emit('shop.oders', key => 'order-9', payload => 3);
wait_until('the relay waits for that', sub { my $seen = stopped(); return (scalar($seen =~ /^shop\.oders: a transaction that discards events/), $seen) });
$operator->query('COMMIT');
wait_for($late);
is(values_read('shop.oders'), '3', 'no event was discarded that was sent');

$node->emit('shop.none', payload => 1);
wait_until('another topic is missing', sub { my $seen = stopped(); return (scalar($seen =~ /^shop\.none: /), $seen) });
foreach my $choice ('event_id => id', q{key => 'waits'})
{
	my $sql = "SELECT idem_discard($choice, reason => 'A mistake.') FROM outbox_emit('live', 'waits', 'e', '0') AS id";

	is($node->try($sql)->{sqlstate}, 'P0002', "a waiting event of a topic that exists is not discarded: $choice");
}
$operator->query(q{SELECT idem_discard(topic => 'shop.none', reason => 'There is no such topic.')});
wait_until('the relay forgets it with its last event', sub { my $seen = stopped() . $node->relay_status->{state}; return ($seen eq 'running', $seen) });
$operator->query(q{SELECT idem_pause(reason => 'Kafka moves')});
my $kept = $node->emit('shop.oders', payload => 4);
unlike($operator->try('SELECT idem_health()')->{error}, qr/does not exist/, 'an error that is over does not explain why events wait for the end of a pause');
like($operator->try('SELECT idem_resume()')->{error}, qr/this ends a pause by "shop_operator": Kafka moves/, 'whoever ends a pause hears whose it was');
wait_for($kept);
$kafka->create_topic('shop.none', 1);
wait_for($node->emit('shop.none', payload => 2));
is(values_read('shop.none'), '2', 'and finds it when it is there');

# Kafka refuses events for a topic of its own, whether that is there or not.
$node->emit('__consumer_offsets', payload => 1);
wait_until('the view says so', sub { my $seen = stopped(); return ($seen eq '__consumer_offsets: topic "__consumer_offsets" belongs to Kafka itself', $seen) });
is($operator->query(q{SELECT idem_discard(topic => '__consumer_offsets', reason => 'It is not ours.')}), 1, 'they can be discarded');
wait_until('the relay forgets it as well', sub { my $seen = stopped(); return ($seen eq '', $seen) });

# A dry run keeps nothing from being sent, even if its transaction stays open.
my $counted = $node->emit('shop.counted', payload => 1);
wait_until('a third topic is missing', sub { my $seen = stopped(); return (scalar($seen =~ /^shop\.counted: /), $seen) });
$operator->query('BEGIN');
is($operator->query(q{SELECT idem_discard(topic => 'shop.counted', dry_run => true)}), 1, 'a dry run counts its event');
$kafka->create_topic('shop.counted', 1);
wait_for($counted);
$operator->query('COMMIT');
is(values_read('shop.counted'), '1', 'and does not stop it');

# An event may be in Kafka if the topic is there, whatever the relay may know of it.
$kafka->create_topic('shop.denied', 1);
$kafka->deny('Describe', 'shop.denied');
my $denied = $node->emit('shop.denied', payload => 1);
wait_until('the relay hears nothing of a topic', sub { my $seen = stopped(); return (scalar($seen =~ /^shop\.denied: /), $seen) });
is($operator->try(q{SELECT idem_discard(topic => 'shop.denied', reason => 'It does not go out.')})->{sqlstate}, 'P0002', 'its events can not be discarded');
$kafka->allow('Describe', 'shop.denied');
wait_for($denied);

# An error before the first event of a topic does not end the worker.
my $first = $node->relay_status->{pid};
$node->set('idem.test_points' => 'relay-begin-topic=error');
$kafka->create_topic('shop.begun', 1);
my $begun = $node->emit('shop.begun', payload => 1);
wait_until('the view has the error', sub { my $seen = stopped(); return (scalar($seen =~ /^shop\.begun: .*relay-begin-topic/), $seen) });
$node->reset('idem.test_points');
wait_for($begun);
is($node->relay_status->{pid}, $first, 'the worker tries again after an error');

# ---- a topic that is paused ----

my ($pause, $resume) = commands('Pause a topic');
$node->emit('live', key => 'k', payload => 1);
$node->wait_published;
$kafka->freeze;
$node->emit($_, key => 'k', payload => 2) foreach 'shop.orders', 'live';
wait_until('both events are in flight', sub { return $node->relay_status->{in_flight} == 2 });
my $worker = $node->relay_status->{pid};
$operator->query($pause);
$worker = $node->wait_new_worker($worker);
$kafka->thaw;
wait_for($node->emit('live', key => 'k', payload => 3));
$node->value("SELECT pg_terminate_backend($worker)");
$node->wait_new_worker($worker);
$node->emit('shop.orders', key => 'k', payload => 3);
$node->emit('shop.orders', payload => 4);
wait_for($node->emit('live', key => 'k', payload => 4));
like(values_read('live'), qr/^1 2 (?:2 )?3 4$/, 'other topics go on while one is paused');
is(orders_waiting(), 3, 'its events wait, also the one that was in flight');
is($node->value_at_rest('SELECT state, stopped_topics, hint FROM idem.relay_status'), 'running|0|Paused by idem_pause: topic shop.orders. SELECT idem_resume(topic => ...) ends the pause.', 'the view says so, and of no failure');
$operator->query('SELECT idem_resume()');
wait_for($node->emit('live', key => 'k', payload => 5));
is(orders_waiting(), 3, 'it stays paused when the relay as a whole is told to go on');
$operator->query($resume);
$node->wait_published;
# Kafka may have got the one in flight before the pause
like(values_read('shop.orders'), qr/^7 large 8 (?:"well" ){5}(?:2 )?2 3 4$/, 'after the pause they come in their order');
is($node->value_at_rest('SELECT hint FROM idem.relay_status'), '', 'the view says no more of it');

# ---- events that Kafka has lost ----

my ($dry_run, $resend) = commands('Send events again');
$node->value(qq{INSERT INTO idem.outbox (topic, partition_key, payload) SELECT 'shop.orders', i % 100, to_jsonb(i) FROM generate_series(1, $many) AS i});
$node->wait_published;
$node->value(q{UPDATE idem.outbox SET published_at = '2026-11-30 14:10+00' WHERE topic = 'shop.orders' AND partition_key ~ '^\d'});
$kafka->delete_topic('shop.orders');
$kafka->create_topic('shop.orders', 2);
is($operator->query($dry_run), $many, 'a dry run counts them');
like($operator->try($resend =~ s/,\s+expected => \d+//r)->{error}, qr/22023: +expected must be the number of events that would change, which is $many\b.*expected => $many\b/s, 'so many events want to be confirmed');
is($node->value('SELECT count(*) FROM idem.outbox WHERE published_at IS NULL'), 0, 'and nothing was changed');
is($operator->query($resend), $many, 'they are sent again');
my $new = $node->emit('live', key => 'k', payload => 6);
$node->wait_published;
is($node->value(qq{SELECT published_at < (SELECT max(published_at) FROM idem.outbox WHERE topic = 'shop.orders') FROM idem.outbox WHERE event_id = '$new'}), 't', 'a new event does not wait for all of them');
my %sent = map { $_ => 1 } split /\n/, $node->value(q{SELECT event_id FROM idem.outbox WHERE topic = 'shop.orders' AND partition_key ~ '^\d'});
my %came = map { $_->[3] => 1 } delivered($kafka, 'shop.orders');
is(scalar(grep { !$came{$_} } keys %sent), 0, 'all are in Kafka, under the ids that they had');
is(scalar(keys %came), $many, 'and no others');
is($node->value('SELECT order_violations FROM idem.relay_status'), 0, 'no event has passed another one');

# ---- answers that were stored by mistake ----

$node->value(q{SELECT idem_try_insert('asha', k, sha256('x'), call_timeout => '1 ms') FROM unnest('{key-5,key-6}'::text[]) AS k});
$node->value(q{SELECT idem_complete('asha', idempotency_key, attempt, 500, 'oops'::text) FROM idem.idempotency});
my ($stored, @withdrawals) = commands('Withdraw a response');
my @attempts = split /\n/, $node->value('SELECT attempt FROM idem.idempotency ORDER BY idempotency_key');
is($operator->query($stored), "$attempts[0]|500|oops", 'the stored answer is shown with its attempt');
is($operator->try($withdrawals[0] =~ s/4711/$attempts[0] - 1/r)->{sqlstate}, '22004', 'a withdrawal that is meant for an earlier attempt is refused');
is(join(' ', map { $operator->query($withdrawals[$_] =~ s/4711/$attempts[$_]/r) } 0, 1), 'UNKNOWN IN_PROGRESS', 'answers are withdrawn');
is($node->value(q{SELECT string_agg((idem_try_insert('asha', k, sha256('x'))).outcome, ' ') FROM unnest('{key-5,key-6}'::text[]) AS k}), 'UNKNOWN RESUMED', 'and the clients hear so');

# ---- several people at the list ----

my ($take) = commands('Settle a record in SQL');
$node->value(q{SELECT idem_mark_unknown('p', k, (idem_try_insert('p', k, sha256('x'))).attempt, 'no answer') FROM unnest('{1,2,3}'::text[]) AS k});
my $other = Idem::Session->new($node->connstr('postgres') . ' user=shop_operator');
$operator->query('BEGIN');
my @taken = split /\n/, $operator->query($take);
$other->send($take);
$node->wait_blocked($other, 'the other waits');
$operator->query('COMMIT');
push @taken, split /\n/, $other->answer->{output};
is(join(' ', map { join '/', (split /\|/)[ 0, 1 ] } @taken), 'asha/key-5 p/1 p/2 p/3', 'two people get different records');
is((split /\|/, $taken[0])[2], $node->value(q{SELECT attempt FROM idem.unresolved WHERE idempotency_key = 'key-5'}), 'each with its attempt');
is($operator->query($take), '', 'until there is none left');

my ($done) = commands('Who did what');
is(join(' ', map { (split /\|/)[2] } split /\n/, $operator->query($done)),
	'discarded requeued requeued discarded discarded discarded paused resumed discarded paused resumed resent withdrawn withdrawn taken taken taken taken', 'each call has left a row');

$_->quit foreach $operator, $other;
$node->stop;
done_testing;
