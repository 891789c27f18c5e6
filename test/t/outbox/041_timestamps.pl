# The timestamp of a record, by the settings of its topic and the age of the row.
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

my $kafka = Idem::Kafka->new;
$kafka->create_topics([qw(created send changed short long busy)], 1, 'retention.ms' => -1);
my $node = Idem::Cluster->start_new('main', kafka => $kafka);
$node->value(q{INSERT INTO idem.topic (topic, timestamp_type) VALUES ('send', 'send')});
$node->wait_state('running');

# Writes a row that was created so long ago, by its age as an interval, and gives
# its record, with the row and the times before it was written and after it was read.
sub published
{
	my ($topic, $created_at) = @_;
	my $before = now();
	my $id = $node->value("INSERT INTO idem.outbox (topic, partition_key, payload, created_at) VALUES ('$topic', 'k', '1', $created_at) RETURNING event_id");

	$node->wait_published;
	my ($record) = grep { header($_, 'ce_id') eq $id } read_topic($kafka, $topic);
	my ($row) = grep { $_->{event_id} eq $id } $created_at =~ /infinity/ ? () : $node->outbox;
	# (JSON has no number for infinity, and it is to be read no more.)
	$node->value(q{DELETE FROM idem.outbox WHERE NOT isfinite(created_at)});
	return { %$record, row => $row, before => $before, after => now() };
}

sub now { return $node->value('SELECT floor(extract(epoch FROM clock_timestamp()) * 1000)::bigint') }

sub is_created
{
	my ($record, $name) = @_;

	is($record->{timestamp}, $record->{row}{created_ms}, "$name: created_at");
	is(header($record, 'ce_time'), $record->{row}{created_at}, "$name: ce_time is created_at");
	return;
}

sub is_sent
{
	my ($record, $name, %options) = @_;

	cmp_ok($record->{timestamp}, '>=', $record->{before}, "$name: not before it was written");
	cmp_ok($record->{timestamp}, '<=', $record->{after}, "$name: nor after it was read");
	is(header($record, 'ce_time'), $record->{row}{created_at}, "$name: ce_time is created_at") unless $options{no_time};
	return;
}

# The record has the time at which an earlier one was sent, and not that of its own sending.
sub is_as_last
{
	my ($record, $name) = @_;

	cmp_ok($record->{timestamp}, '<', $record->{before}, "$name: not the time of sending");
	is($record->{timestamp}, (read_topic($kafka, 'changed'))[-2]{timestamp}, "$name: that of the record before");
	return;
}

# Publishes events of seven keys that have waited, the first for so many minutes, and gives their timestamps.
sub drained
{
	my ($topic, $minutes, $events) = @_;

	$node->value(<<"END");
INSERT INTO idem.outbox (topic, partition_key, payload, created_at)
SELECT '$topic', (n % 7)::text, to_jsonb(n), now() - interval '$minutes min' * ($events - n) / $events
FROM generate_series(1, $events) AS n
END
	$node->wait_published;
	return map { $_->{timestamp} } read_topic($kafka, $topic);
}

sub created_at
{
	my ($topic) = @_;

	return split /\n/, $node->value(<<"END");
SELECT floor(extract(epoch FROM created_at) * 1000) FROM idem.outbox WHERE topic = '$topic' ORDER BY seq
END
}

is_created(published('created', 'clock_timestamp()'), 'now');
is_created(published('created', q(now() - interval '20 min')), 'less than half an hour old');
is_sent(published('created', q(now() - interval '31 min')), 'older than half an hour');
is_sent(published('created', q(now() - interval '30 days')), 'much older');
is_sent(published('created', q('1960-01-01')), 'before Unix time began');
is_sent(published('created', q(now() + interval '5 days')), 'of a clock that runs ahead');
is_sent(published('created', q('infinity')), 'infinity', no_time => 1);
like(header(published('created', q('infinity')), 'ce_time'), qr/^20\d\d-\d\d-\d\dT\d\d:\d\d:\d\d\.\d{6}Z$/, 'infinity: ce_time is a time all the same');
like(header(published('created', q('-infinity')), 'ce_time'), qr/^20\d\d-/, 'so it is for minus infinity');
is_sent(published('send', q(now() - interval '20 min')), 'time of sending');

# The setting of idem.topic is followed with the next row.
is_created(published('changed', q(now() - interval '20 min')), 'before the change');
$node->value(q{INSERT INTO idem.topic (topic, timestamp_type) VALUES ('changed', 'send')});
is_sent(published('changed', q(now() - interval '20 min')), 'after the change');
$node->value(q{UPDATE idem.topic SET timestamp_type = 'created'});
is_as_last(published('changed', q(now() - interval '20 min')), 'after the change back');
$node->value(q{UPDATE idem.topic SET timestamp_type = 'send'});
$node->value(q{BEGIN; DELETE FROM idem.topic; ROLLBACK});
is_sent(published('changed', q(now() - interval '20 min')), 'after a change that was rolled back');
$node->value(q{TRUNCATE idem.topic});
is_as_last(published('changed', q(now() - interval '20 min')), 'after TRUNCATE');
$node->value(q{BEGIN; INSERT INTO idem.topic (topic, timestamp_type) VALUES ('changed', 'send'); PREPARE TRANSACTION 'change'});
is_as_last(published('changed', q(now() - interval '20 min')), 'while the change is prepared');
$node->value(q{COMMIT PREPARED 'change'});
is_sent(published('changed', q(now() - interval '20 min')), 'when it is committed');

# ---- after a delay ----

is_deeply([ drained('short', 10, 41) ], [ created_at('short') ], 'after a short delay, each event keeps created_at');

# The relay's window has 5,000 events.  Those of the last 30 minutes fill more than one.
my $began = now();
my @timestamps = drained('long', 40, 12_000);
is(scalar @timestamps, 12_000, 'after a long delay, all events arrive');
cmp_ok($timestamps[0], '>=', $began, 'the first with the time of sending');
is(scalar(grep { $timestamps[$_] < $timestamps[ $_ - 1 ] } 1 .. $#timestamps), 0, 'and no timestamp steps back');
$node->value(q{DELETE FROM idem.outbox WHERE topic = 'long'});    # or each later case would read them
is_created(published('short', q(now() - interval '20 min')), 'on another topic');

# ---- a resend on a topic with slow transactions ----

sub begin_with_event
{
	my ($key) = @_;
	my $session = $node->session;

	$session->query("BEGIN; SELECT outbox_emit('busy', '$key', 'e', '{}')");
	return $session;
}

sub commit
{
	$_[0]->query('COMMIT');
	return $node->wait_published;
}

my $old = published('busy', q(now() - interval '1 hour'));
my $overlapping = begin_with_event('overlapping');
$node->value("SELECT idem_resend(event_id => '$old->{row}{event_id}')");
$node->wait_published;
my ($slowest, $slow, $quick) = map { begin_with_event($_) } qw(slowest slow quick);
commit($_) for $overlapping, $quick, $slow, $slowest;
my (undef, $resent, $open, @later) = map { $_->{timestamp} } read_topic($kafka, 'busy');
is($open, $resent, 'an event from before a resend gets the time of that resend');
is_deeply(\@later, [ (created_at('busy'))[ -1, -2, -3 ] ], 'later ones keep created_at, however late they commit');

$node->stop;
done_testing;
