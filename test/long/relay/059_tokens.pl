# Logins by tokens that another program replaces (SASL OAUTHBEARER), to a Kafka that closes
# connections whose token has expired; and what the relay says about topics that it may not
# write to, or that are not there, and about a broker that is silent.
#
# needs: kafka psycopg
# forms: plain extension:long

use strict;
use warnings FATAL => 'all';

use MIME::Base64 qw(encode_base64url);
use POSIX ();
use PostgreSQL::Test::Utils;
use Test::More;

use Idem::Cluster;
use Idem::Events;
use Idem::Kafka;
use Idem::Readme;
use Idem::Wait;

# how long a token lives, in seconds
my $life = $ENV{IDEM_LONG} ? 60 : 6;
my $kafka = Idem::Kafka->new(
	acl => 1,
	listeners => {
		TOKEN => {
			protocol => 'SASL_PLAINTEXT',
			'sasl.enabled.mechanisms' => 'OAUTHBEARER',
			'oauthbearer.sasl.jaas.config' => 'org.apache.kafka.common.security.oauthbearer.OAuthBearerLoginModule required;',
			'oauthbearer.connections.max.reauth.ms' => $life * 1000,
		},
	});
$kafka->create_topic('t', 3);

my $folder = PostgreSQL::Test::Utils::tempdir('tokens');
my $token_file = "$folder/token";
my $config = "$folder/kafka.conf";
my $tokens = 0;

append_to_file($config, 'bootstrap.servers=' . $kafka->at('TOKEN') . "\nsecurity.protocol=sasl_plaintext\nsasl.mechanism=OAUTHBEARER\n");
chmod 0600, $config or die;

# An unsecured token (RFC 7515, appendix A.5), which a Kafka without further settings takes.
sub token
{
	my ($seconds) = @_;

	$tokens++;
	return join '.', (map { encode_base64url($_) } '{"alg":"none"}', sprintf('{"sub":"shop","jti":"secret-%d","exp":%d}', $tokens, time + $seconds)), '';
}

sub write_token
{
	my ($text) = @_;

	unlink "$token_file.new";
	append_to_file("$token_file.new", $text);
	rename "$token_file.new", $token_file or die "$token_file: $!";
	return;
}

my $node = Idem::Cluster->start_new('main', conf => "idem.kafka_brokers = ''\nidem.kafka_config_file = '$config'\n" . ($ENV{IDEM_PLAIN} ? '' : "log_min_messages = debug5\n"));

sub says
{
	my ($what, $error, $hint) = @_;

	my $seen = wait_until("$what is named", sub { my $seen = $node->relay_status; return (scalar($seen->{last_error} =~ $error && $seen->{hint} =~ $hint) && $seen, $seen) });
	pass("$what: $seen->{last_error}");
	return;
}

# ---- tokens ----

$node->start_relay('postgres', '--verbose');
ok($node->wait_misconfigured(qr/OAUTHBEARER needs idem\.kafka_token_file/), 'no token file is set');
append_to_file($config, "idem.kafka_token_file=$token_file\nsasl.oauthbearer.extensions=logicalCluster=lkc-1, identityPoolId=pool-1\n");
$node->reload_relay;
$node->emit('t', key => 'k', payload => '0');
says('a token file that is not there', qr/idem\.kafka_token_file "\Q$token_file\E": No such file/, qr/program that writes/);
POSIX::mkfifo($token_file, 0600) or die "$token_file: $!";
$node->reload_relay;
says('a token file that is a pipe', qr/it is not a regular file/, qr/program that writes/);
foreach my $case (
	[ 'an expired token' => token(-10), qr/the token has expired/ ],
	[ 'an expired token without claims' => "opaque\nexpires=1000000000\n", qr/the token has expired/ ],
	[ 'milliseconds' => "opaque\nexpires=" . time . "000\n", qr/not a number of seconds/ ],
	[ 'another line' => "opaque\nsecret-line\n", qr/after the first line, only/ ],
	[ 'a file that is empty' => "\n", qr/its first line is empty/ ],
	[ 'a token that Kafka refuses' => "opaque\nexpires=" . (time + 1000) . "\nprincipal=shop\n", qr/invalid_token/ ],
	[ 'a token with dots that is no JWT, and that Kafka refuses' => "b3.bm8.b3\nexpires=" . (time + 1000) . "\nprincipal=shop\n", qr/invalid_token/ ])
{
	my ($what, $text, $error) = @$case;

	write_token($text);
	$node->reload_relay;
	says($what, $error, $what =~ /refuses/ ? qr/Kafka refuses the token/ : qr/Check whether the program that writes/);
}
# The manual's script for Amazon MSK, with a mock of Amazon's signer.  A question that was refused is asked again after some seconds.
append_to_file("$folder/aws_msk_iam_sasl_signer.py",
	sprintf("class MSKAuthTokenProvider:\n    def generate_auth_token(region): return '%s', %d\n", token(60), 1000 * (time + 60)));
append_to_file("$folder/renew.py", (blocks('Tokens', 'python'))[0] =~ s{/run/kafka}{$folder}gr);
command_ok([ 'python3', "$folder/renew.py" ], 'the script for Amazon MSK runs');
$node->wait_published;
pass('a token that another program writes is used');

# An error is caught when the claims of a token can't be read.  The worker can still be cancelled after that.
my $locker = $node->session;
$locker->query('BEGIN');
$locker->query('LOCK TABLE idem.outbox IN ACCESS EXCLUSIVE MODE');
$node->value('SELECT idem_relay_sweep()');
wait_until('the worker gives up a lock', sub { my $log = slurp_file($node->logfile); return (scalar($log =~ /canceling statement due to lock timeout/), substr($log, -300)) });
$locker->query('ROLLBACK');
$locker->quit;
pass('it can be cancelled after a token that could not be read');

# Tokens are replaced while events go on, and Kafka has each connection log in again.
my $writer = $node->session;
my $published = 1;
my $first = $tokens;
my $until = time + 2 * $life;

wait_until(
	'two lifetimes are over',
	sub {
		write_token(token($life)) if time % ($life / 3) == 0;
		$writer->query(q{SELECT count(outbox_emit('t', 'key-' || i % 20, 'e', to_jsonb(i))) FROM generate_series(1, 100) AS i});
		$published += 100;
		return (time > $until, time);
	},
	deadline => 3 * $life + $Idem::Wait::deadline);
write_token(token(3600));
$node->wait_published;
delivered_ok(compare($node, $kafka, 't'), 'events while tokens expire', rows => $published, published => $published, repeats => 0);
is($node->value('SELECT order_violations FROM idem.relay_status'), 0, 'none is out of order');

# ---- rights and topics ----

$kafka->deny('Write', 't');
$node->emit('t', key => 'k', payload => '1');
says('a topic without the right to write', qr/opic "t".*authorization failed/, qr/rights Write and Describe/);
$kafka->allow('Write', 't');
$node->wait_published;
$node->emit('nosuch', key => 'k', payload => '1');
says('a topic that is not there', qr/topic "nosuch" does not exist/, qr/Create the topic/);
$node->value(q{DELETE FROM idem.outbox WHERE topic = 'nosuch'});

# RFC 7628 reserves the name "auth", so this fails only if the extensions are passed on with the token.
append_to_file($config, "[postgres]\nsasl.oauthbearer.extensions=auth=x\n");
$node->reload_relay;
says('an extension that is not allowed', qr/sasl\.oauthbearer\.extensions is not/, qr/./);

# ---- silence ----

my $worker = $node->relay_status->{pid};
$node->set('idem.kafka_config_file' => '', 'idem.kafka_brokers' => $kafka->brokers);
$node->stop_relay('postgres');
$node->start_relay('postgres');
$worker = $node->wait_new_worker($worker);
$kafka->freeze;
$node->value("SELECT pg_terminate_backend($worker)");
$node->emit('t', key => 'k', payload => '2');
says('a broker that is silent', qr/no answer from 127\.0\.0\.1:\d+ for 2 s/, qr/does not answer, or a firewall/);
$node->wait_state('waiting for broker');
$kafka->thaw;
$node->wait_published;

# ---- ports that are not a broker's ----

sub try_port
{
	my ($port) = @_;

	$node->stop_relay('postgres');
	$node->set('idem.kafka_brokers' => "127.0.0.1:$port");
	$node->restart;
	$node->start_relay('postgres');
	$node->emit('t', key => 'k', payload => '3');
	return;
}

my $began = time;
my ($controller) = map { $_->{controller_port} } values %{ $kafka->{nodes} };
try_port($controller);
my $refused = wait_until('the controller was asked for topics', sub {
	my $seen = $node->relay_status;
	my $was_asked = $seen->{last_error} =~ /could not ask.*:$controller/;
	return ($was_asked && $seen->{state} eq 'waiting for broker' && $seen, $seen);
});
like($refused->{hint}, qr/KRaft controller/, "a controller's port: $refused->{last_error}");
cmp_ok($refused->{last_error} =~ /for (\d+) s/ ? $1 : 0, '<=', time - $began, 'it overstates no wait');

my $port = $node->port;
$node->append_conf('postgresql.conf', "listen_addresses = '127.0.0.1'");
try_port($port);
says("PostgreSQL's port", qr/:$port\b.*APIVERSION_QUERY/, qr/not a broker's.*PostgreSQL/);

unlike(slurp_file($node->logfile), qr/secret-|c2VjcmV0/, 'no token is in the log');
$writer->quit;
$node->stop;
done_testing;
