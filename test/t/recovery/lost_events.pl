# What examples/lost-events pairs, names and lists, and the listings that read its report.  Each case has a key of its
# own, and an event is lost by deleting its published row.
#
# needs: kafka psycopg
# forms: extension plain

use strict;
use warnings FATAL => 'all';

use PostgreSQL::Test::Utils;
use Test::More;

use Idem::Cluster;
use Idem::Consumer;
use Idem::Kafka;
use Idem::Recovery qw(operate_on step shell succeed sql save_records);
use Idem::Wait;

my $kafka = Idem::Kafka->new;
$kafka->create_topics([qw(shop.orders shop.invoices)], 2);
my $node = operate_on(Idem::Cluster->start_new('main', kafka => $kafka, conf => "idem.source = '/idem/shop'\n"));
my $point = $node->value('SELECT now()');

# Emits an event for each state.
sub emit
{
	my ($key, $type, $states, $more) = @_;

	$more = $more ? ", $more" : '';
	$node->value(qq{SELECT outbox_emit('shop.orders', '$key', '$type', '{"order": "$key", "state": "$_"}'$more)})
	  for split ' ', $states;
	return;
}

sub with_header { my ($name, $value) = @_; return qq{headers => '[["$name", "$value"]]'} }

# The states that a reader without an inbox gets.
sub states_of
{
	my ($key) = @_;

	return join ' ', map { $_->{value} =~ /"state": "(.*)"/ }
	  grep { $_->{key} eq $key } read_topic($kafka, 'shop.orders');
}

my $odd_headers = q{aggregate_id => 7, headers => '[["a", null], ["a", "\u00e9"], ["empty", ""], ["ce_subject", "8"]]'};

# ---- the original ----

emit('7', 'order-placed', 'open', with_header(tenant => 'north'));
emit('7', 'order-changed', 'held open held open');
emit('tenant', 'status', 'open', with_header(tenant => 'north'));
emit('subject', 'status', 'open', 'aggregate_id => 1');
emit('odd', 'status', 'open', $odd_headers);
emit('traced', 'status', 'open', with_header(traceparent => 'first'));
emit('request', 'stamped', 'open', with_header('request-id' => 'first'));
emit('redone', 'room', 'open held open closed');
emit('one-more', 'room', 'point point');
emit('overtaken', 'status', 'closed');
emit('by-request', 'status', 'open closed');
emit('pending', 'status', 'open closed');
$node->wait_published;
$node->value(q{DELETE FROM idem.outbox WHERE (partition_key, payload ->> 'state') <> ('pending', 'open')});

# ---- the restored database ----

$node->value(q{SELECT idem_pause(reason => 'recovery')});
wait_until('the relay has stopped', sub { return $node->value('SELECT state FROM idem.relay_state()') eq 'paused' });
$node->value(q{SELECT idem_resend(event_id) FROM idem.outbox WHERE partition_key = 'pending'});
save_records($point);
my ($remedy) = shell((step(14, 'sh'))[0]) =~ /^1 the relay is not paused for a recovery; first run (.*)/;
is("$remedy;\n", (step(3, 'sql'))[0], 'a deletion insists on the reason of the pause, for which it prints the command');
sql($remedy);
succeed(step(5, 'sh'));

my ($load, $put_back) = step(7, 'sql');
is(sql($load, q{SELECT string_agg(payload::jsonb ->> 'state', ' ') FROM lost WHERE key = 'redone'}),
	'open held open closed', "the list has a key's events in Kafka's order");
is(sql($load, qq{SELECT headers ->> 'tenant', created_at BETWEEN '$point' AND now() FROM lost WHERE key = 'tenant'}),
	'north|t', 'with their headers and their time');
sql('CREATE TABLE orders (id bigint GENERATED ALWAYS AS IDENTITY PRIMARY KEY, state text)');
is(sql($load, $put_back, $put_back, 'TABLE orders'), '7|open', 'a row is put back as its last event describes it');

# ---- what the consumers write after the pause ----

emit('tenant', 'status', 'open', with_header(tenant => 'south'));
emit('subject', 'status', 'open', 'aggregate_id => 2');
emit('odd', 'status', 'open', $odd_headers);
emit('traced', 'status', 'open', with_header(traceparent => 'second'));
emit('request', 'stamped', 'open', with_header('request-id' => 'second'));
emit('redone', 'room', 'open held open closed');
emit('one-more', 'room', 'point point point');
emit('overtaken', 'status', 'open closed');
emit('by-request', 'status', 'open');
emit('pending', 'status', 'closed');

my ($pair) = step(13, 'sh');
my ($delete) = step(14, 'sh');
my $verdicts = q{SELECT string_agg(verdict, ' ') FROM report WHERE substr(coalesce(lost_key, waiting_key), 2) = };

sub verdicts_of { my ($key) = @_; return sql($load =~ s/lost\.csv/pairs.csv/r, "$verdicts '$key'") }

succeed($pair);
is(verdicts_of($_), 'lost new', "an event that differs in a header is no repeat: $_") for qw(tenant subject request);
is(verdicts_of($_), 'repeat', "one with the same headers is: $_") for qw(odd traced);
is(verdicts_of('one-more'), join(' ', ('ambiguous') x 5), 'equal events are ambiguous');

s/(?=--generated)/--redone room --generated stamped header.request-id / for $pair, $delete;
my $said = succeed($pair);
is(verdicts_of('request'), 'repeat', 'a generated header does not count');
is(verdicts_of('one-more'), 'repeat repeat new', 'equal events of a redone type are paired in their order');
is(join(' ', sort $said =~ /^check the last value of this key: shop.orders "'(.*)"$/mg), 'by-request overtaken',
	'the keys that may end on an old value are named');

succeed($delete =~ s/122/12/r);
is($node->value(q{SELECT evidence -> 'events', jsonb_array_length(evidence -> 'discarded') FROM idem.resolution
	WHERE verdict = 'discarded'}), '12|12', 'the deletion is audited');
sql((step(15, 'sql'))[0]);
$node->wait_published;
is(states_of('redone'), 'open held open closed', 'a reader gets the repeated states once');
is(states_of('one-more'), 'point point point', 'and a new event that equals lost ones');
is(states_of('tenant'), 'open open', "and another tenant's event");
is(states_of('pending'), 'open closed', 'a pending event that Kafka has does not follow a later one');

done_testing();
