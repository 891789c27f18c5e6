# What the Java package makes of the errors of Twilio's SDK, and of the responses of OkHttp and Apache HttpClient.
#
# needs: java_package java_sdks
# forms: extension

use strict;
use warnings FATAL => 'all';

use HTTP::Tiny;
use IPC::Run ();
use JSON::PP qw(encode_json);
use PostgreSQL::Test::Utils;
use Test::More;

use Idem::Cluster;
use Idem::Shop qw(library);

my $folder = PostgreSQL::Test::Utils::tempdir('sdks');
my $class_path = join ':', $folder, $ENV{IDEM_JAVA_PACKAGE},
  slurp_file((library('java') // die 'no Java libraries') . '/class-path'),
  (library('java_sdks') // die 'no SDKs') . '/*';

system_or_bail(qw(javac -J-XX:TieredStopAtLevel=1 -proc:none -parameters -d), $folder,
	'-cp', $class_path, 'test/support/providers/JavaSdks.java');

my $node = Idem::Cluster->start_new('main', conf => "listen_addresses = '127.0.0.1'\n");
$node->value("CREATE ROLE shop LOGIN; SELECT idem.grant_rights('application', 'shop'), idem.mark_for_tests()");

# Returns a function that sends the program a text, and returns the next line that it prints.
my @programs;

sub start
{
	my @command = @_;
	my ($input, $output) = ('', '');
	my $timer = IPC::Run::timeout($PostgreSQL::Test::Utils::timeout_default);
	my $program = IPC::Run::start([ qw(setpriv --pdeathsig KILL), @command ], '<', \$input, '>', \$output, $timer);

	push @programs, $program;
	return sub {
		$input .= $_[0];
		$timer->start;
		$program->pump until $output =~ /\n/;
		$output =~ s/(.*)\n//;
		return $1;
	};
}

my $mock = 'http://127.0.0.1:' . start(qw(python3 test/support/providers/mock.py))->('');
my $java = start(qw(java -XX:TieredStopAtLevel=1 -XX:+UseSerialGC), '-cp', $class_path, 'JavaSdks',
	'jdbc:postgresql://127.0.0.1:' . $node->port . '/postgres?user=shop', $mock);
my $http = HTTP::Tiny->new(no_proxy => '127.0.0.1');

# Apache's client, and with it Twilio's SDK, would repeat the request after a 429.
foreach my $case ((map { [ $_, 'HTTP 401' ] } qw(okhttp apache4 apache5)), [ twilio => 'ApiException: HTTP 401' ])
{
	my ($client, $reason) = @$case;

	$node->value('SELECT idem.test_reset()');
	$http->post("$mock/mock/faults", { content => encode_json(['401']) });
	$java->("$client\n");
	is($node->value('SELECT state, unknown_reason FROM idem.idempotency'), "UNKNOWN|$reason",
		"$client: a 401 is no answer");
}

$node->value('SELECT idem.test_reset()');
$http->post("$mock/mock/faults", { content => encode_json(['302']) });
$java->("okhttp\n");
is($node->value('SELECT state, unknown_reason FROM idem.idempotency'), 'UNKNOWN|HTTP 302',
	'okhttp: the 200 after a followed 302 is no answer');

$_->kill_kill foreach @programs;
$node->stop;
done_testing;
