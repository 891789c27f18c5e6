# A broker that closes the connection at a large request, as Azure Event Hubs does: the relay says which event is at
# fault, and parks it once the Kafka file has lowered message.max.bytes.
#
# needs: kafka
# forms: extension plain

use strict;
use warnings FATAL => 'all';

use PostgreSQL::Test::Utils;
use Test::More;

use Idem::Certificates;
use Idem::Cluster;
use Idem::Consumer;
use Idem::Kafka;
use Idem::Wait;

# Like Event Hubs, it wants TLS and a login.
my $ca = Idem::Certificates->new;
my $kafka = Idem::Kafka->new(
	conf => "socket.request.max.bytes=1046528\n",
	listeners => {
		HUB => {
			protocol => 'SASL_SSL',
			'ssl.keystore.type' => 'PEM',
			'ssl.keystore.location' => $ca->sign('localhost')->{both},
			'sasl.enabled.mechanisms' => 'PLAIN',
			'plain.sasl.jaas.config' => 'org.apache.kafka.common.security.plain.PlainLoginModule required user_shop="sesame";'
		}
	});
my $connection = join "\n", 'bootstrap.servers=' . $kafka->at('HUB'), 'ssl.ca.location=' . $ca->file,
  qw(security.protocol=sasl_ssl sasl.mechanism=PLAIN sasl.username=shop sasl.password=sesame);
# a long name leaves a request less room for the event
my $topic = 't' x 200;
$kafka->create_topic($topic, 1);
my $file = PostgreSQL::Test::Utils::tempdir() . '/kafka.conf';

sub write_config
{
	my ($text) = @_;

	append_to_file("$file.new", $text . $connection);
	chmod 0600, "$file.new" or die "$file.new: $!";
	rename "$file.new", $file or die "$file: $!";
	return;
}

write_config('');
my $node = Idem::Cluster->start_new('main', kafka => $kafka, conf => "idem.kafka_config_file = '$file'");

sub emit
{
	my ($key, $bytes) = @_;

	return $node->value("SELECT outbox_emit('$topic', '$key', 'e', to_jsonb(repeat('x', $bytes)))");
}

my $first = emit('key', 10);
$node->wait_published;

my $large = emit('key', 1_100_000);
my $status = wait_until('the hint is about the size', sub {
	my $seen = $node->relay_status;
	return ($seen->{hint} =~ /too large for the broker\. Set message\.max\.bytes .* parked\.$/ && $seen, $seen);
});
like($status->{last_error}, qr/closed the connection while event $large, of about 110\d{4} bytes/, 'the status names the event');
my $later = emit('key', 10);

# each error is in another line than the one before
my $comments = '';
foreach my $value (qw(33554433 999 1046000B))
{
	$comments .= "#\n";
	write_config("${comments}message.max.bytes=$value\n");
	$node->reload_relay;
	my $error = 'line ' . (1 + $comments =~ tr/#//) . ': "message.max.bytes" must be a number from 1000 to 33554432';
	ok(wait_until("$value is refused", sub { my $log = slurp_file($node->logfile); return (index($log, $error) >= 0, $log) }), "$value is refused");
}

write_config("message.max.bytes=1046000\n");
$node->reload_relay;
# With its headers, one of these is within 100 bytes of the limit.
my %near = map { emit("near-$_", $_) => $_ } map { 1_045_500 + 100 * $_ } 0 .. 5;
wait_until('no event is left but the one behind the parked one', sub {
	my $left = $node->value('SELECT string_agg(event_id::text, $$ $$) FROM idem.outbox WHERE published_at IS NULL AND parked_at IS NULL');
	return ($left eq $later, $node->relay_status);
});
like($node->value("SELECT last_error FROM idem.outbox WHERE event_id = '$large' AND parked_at IS NOT NULL"),
	qr/Message size too large/, 'below a lower message.max.bytes, the event is parked');
like($node->value(q{SELECT string_agg((parked_at IS NOT NULL)::int::text, '' ORDER BY partition_key) FROM idem.outbox WHERE partition_key <> 'key'}),
	qr/^0+1+$/, 'near the limit, smaller events are published and larger ones parked');

$node->value("SELECT idem_discard('$large', reason => 'too large')");
$node->wait_published;
is_deeply([ grep { !$near{$_} } event_ids(read_topic($kafka, $topic)) ], [ $first, $later ], 'it can be discarded, and its key goes on');

$node->stop;
done_testing;
