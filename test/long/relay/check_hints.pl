# idem-relay --check names missing TLS and a missing login, with the system's librdkafka and with a new one.  Old
# versions report a closed connection as an error, and new ones only log it.
#
# needs: kafka relay python
# forms: plain

use strict;
use warnings FATAL => 'all';

use IPC::Run ();
use PostgreSQL::Test::Utils;
use Test::More;

use Idem::Certificates;
use Idem::Cluster;
use Idem::Kafka;
use Idem::Relay;
use Idem::Wait;

my $kafka = Idem::Kafka->new(
	listeners => {
		TLS => {
			protocol => 'SSL',
			'ssl.keystore.type' => 'PEM',
			'ssl.keystore.location' => Idem::Certificates->new->sign('localhost')->{both}
		},
		LOGIN => {
			protocol => 'SASL_PLAINTEXT',
			'sasl.enabled.mechanisms' => 'PLAIN',
			'plain.sasl.jaas.config' => 'org.apache.kafka.common.security.plain.PlainLoginModule required user_a="b";'
		}
	});
my $node = Idem::Cluster->start_new('main', plain => 1);
my @database = ('--dbname', $node->connstr('postgres'));

sub check
{
	my ($brokers) = @_;

	IPC::Run::run([ $ENV{IDEM_RELAY}, '--check', @database, '--brokers', $brokers ],
		'>&', \my $said, IPC::Run::timeout($Idem::Wait::deadline));
	return 'exit ' . ($? >> 8) . ": $said";
}

sub hints_with
{
	my ($library) = @_;

	like(check($kafka->brokers), qr/\Aexit 0: .* has passed/, "$library: the right port passes");
	like(check($kafka->at('TLS')), qr/\Aexit 1: (?!.*thrd:).*wants TLS/s, "$library: missing TLS is named");
	like(check($kafka->at('LOGIN')), qr/\Aexit 1: (?!.*thrd:).*wants a login/s, "$library: so is a missing login");

	local $ENV{IDEM_KAFKA__LOG_CONNECTION_CLOSE} = 'false';
	local $ENV{IDEM_KAFKA__DEBUG} = 'broker';
	return like(check($kafka->at('TLS')), qr/\Aexit 1: .*wants TLS/s, "$library: whatever the settings of its log");
}

hints_with("the system's librdkafka");

# The wheel of confluent-kafka carries a librdkafka of its own version.
my ($bundled) = glob "$ENV{IDEM_PYTHON_LIBRARIES}/lib/*/site-packages/confluent_kafka.libs/librdkafka-*.so.1"
  or die 'confluent-kafka is not installed from a wheel';
local $ENV{LD_LIBRARY_PATH} = PostgreSQL::Test::Utils::tempdir;
symlink $bundled, "$ENV{LD_LIBRARY_PATH}/librdkafka.so.1" or die "symlink: $!";

my $relay = Idem::Relay->start([ @database, '--brokers', $kafka->brokers ]);
my $version = wait_until('the relay has loaded librdkafka 2.14 or later', sub {
	my $seen = $node->value('SELECT librdkafka FROM idem.relay_status');
	return ($seen =~ /^(\d+)\.(\d+)/ && $1 * 100 + $2 >= 214 && $seen, $seen);
});
$relay->end('TERM');
hints_with("librdkafka $version");

done_testing();
