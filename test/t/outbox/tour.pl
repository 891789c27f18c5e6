# One case of each capability of the README that the short run tries nowhere else: TLS with a login, a parked
# event and its repair, a pause, and retention.  058_secured, 064_verbs, 062_pause and 063_sweep have the details.
#
# needs: kafka
# forms: plain
# release: extension

use strict;
use warnings FATAL => 'all';

use PostgreSQL::Test::Utils;
use Test::More;

use Idem::Certificates;
use Idem::Cluster;
use Idem::Consumer;
use Idem::Kafka;
use Idem::Wait;

my $ca = Idem::Certificates->new;
my $kafka = Idem::Kafka->new(
	listeners => {
		SECURE => {
			protocol => 'SASL_SSL',
			'ssl.keystore.type' => 'PEM',
			'ssl.keystore.location' => $ca->sign('localhost')->{both},
			'sasl.enabled.mechanisms' => 'PLAIN',
			'plain.sasl.jaas.config' => 'org.apache.kafka.common.security.plain.PlainLoginModule required user_shop="secret";',
		}
	});
$kafka->create_topic('t', 1, 'max.message.bytes' => 2000);

my ($address, $ca_file) = ($kafka->at('SECURE'), $ca->file);
my $file = PostgreSQL::Test::Utils::tempdir() . '/kafka.conf';
my $properties = <<"END";
bootstrap.servers = $address
security.protocol = SASL_SSL
ssl.ca.location = $ca_file
sasl.mechanism = PLAIN
sasl.username = shop
END

sub write_password
{
	append_to_file("$file.new", "${properties}sasl.password = $_[0]\n");
	chmod 0600, "$file.new" or die "$file.new: $!";
	return rename "$file.new", $file;
}

write_password($ENV{IDEM_PLAIN} ? 'outdated' : 'secret');
my $node = Idem::Cluster->start_new('main', conf => "idem.kafka_config_file = '$file'\n");
$node->start_relay('postgres');

sub values_read { return join ' ', map { length $_->{value} > 999 ? 'large' : $_->{value} } read_topic($kafka, 't') }

$node->emit('t', key => 'k', payload => 1);
# idem-relay needs no signal to find a rotated password.
if ($ENV{IDEM_PLAIN})
{
	wait_until('Kafka refuses the login', sub { return scalar $node->relay_status->{hint} =~ /refuses the login/ });
	write_password('secret');
}
$node->wait_published;
is($node->relay_status->{brokers}, $address, 'the relay uses the listener with TLS and SASL');
is(values_read(), '1', 'and publishes there');

# Kafka has refused this event four times already.
$node->value(q{INSERT INTO idem.outbox (topic, partition_key, payload_bytes, attempts)
	SELECT 't', 'k', string_agg(sha512(i::text::bytea), ''), 4 FROM generate_series(1, 100) AS i});
$node->emit('t', key => 'k', payload => 2);
wait_until('the large event is parked', sub { return $node->value('SELECT count(parked_at) FROM idem.outbox') });
is(values_read(), '1', 'a parked event holds its key');

$node->value('SELECT idem_pause()');
$kafka->configure_topic('t', 'max.message.bytes' => 100_000);
is($node->value(q{SELECT idem_requeue(topic => 't', reason => 'the limit was raised')}), 1, 'an operator requeues it');
like($node->try('SELECT idem_health()')->{error}, qr/ID007.*"paused"/, 'while the relay is paused, it waits');
$node->value('SELECT idem_resume()');
$node->wait_published;
is(values_read(), '1 large 2', 'then it goes before the event behind it');

$node->value(q{INSERT INTO idem.outbox (topic, slot, created_at, published_at)
	VALUES ('expired', (idem.outbox_slot() + 54) % 64, now() - interval '10 d', now() - interval '10 d')});
$node->value(q{SELECT inbox_apply(consumer, 'id') FROM unnest('{old,recent}'::text[]) AS consumer});
$node->value(q{UPDATE idem.inbox SET applied_at = now() - interval '30 d' WHERE consumer = 'old'});
# a sweep gives way to a relay that reads the same partition
wait_until('a sweep has removed the expired event', sub {
	$node->value('CALL idem_sweep()');
	return $node->value(q{SELECT count(*) FROM idem.outbox WHERE topic = 'expired'}) eq '0';
});
is($node->value('SELECT (SELECT count(*) FROM idem.outbox), string_agg(consumer, \' \') FROM idem.inbox'),
	'3|recent', 'retention keeps recent events and ids, and removes the others');

$node->stop;
done_testing;
