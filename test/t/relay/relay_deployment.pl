# idem-relay as it is deployed: environment variables, a mounted Kafka file, --check, and short-lived passwords.  Also
# the letter case of Kafka's values, in both hosts.
#
# needs: kafka relay
# forms: both

use strict;
use warnings FATAL => 'all';

use IO::Socket::INET;
use IPC::Run ();
use List::Util qw(uniq);
use PostgreSQL::Test::Utils;
use Test::More;

use Idem::Cluster;
use Idem::Consumer;
use Idem::Kafka;
use Idem::Readme;
use Idem::Relay;
use Idem::Wait;

my $module = 'org.apache.kafka.common.security.plain.PlainLoginModule required';
my $kafka = Idem::Kafka->new(
	listeners => {
		LOGIN => {
			protocol => 'SASL_PLAINTEXT',
			'sasl.enabled.mechanisms' => 'PLAIN',
			'plain.sasl.jaas.config' => qq{$module user_shop="open-sesame";}
		}
	});
$kafka->create_topic('t', 1);
my $brokers = $kafka->at('LOGIN');
my $folder = PostgreSQL::Test::Utils::tempdir;
my $files = 0;

sub file_with
{
	my ($text, $mode) = @_;
	my $path = "$folder/" . ++$files;

	append_to_file($path, $text);
	chmod $mode // oct 600, $path or die "$path: $!";
	return $path;
}

my $login = "bootstrap.servers=$brokers\nsecurity.protocol=sasl_plaintext\nsasl.mechanism=PLAIN\nsasl.username=shop\n";
my $good = "${login}sasl.password=open-sesame\n";
my $any_case = file_with(<<"END");
bootstrap.servers=$brokers
security.protocol=Sasl_Plaintext
sasl.mechanism=plain
sasl.username=shop
sasl.password=open-sesame
acks=ALL
enable.idempotence=True
compression.type=NONE
client.dns.lookup=USE_ALL_DNS_IPS
socket.keepalive.enable=TRUE
broker.address.family=V4
END

# ---- the extension ----

my $node = do {
	local @ENV{qw(IDEM_KAFKA__SASL_PASSWORD IDEM_KAFKA__ACKS IDEM_RELAY__NONSENSE)} = ('wrong', 0, 1);
	Idem::Cluster->start_new('main', conf => "fsync = off\nidem.kafka_config_file = '$any_case'\n");
};
$node->emit('t', payload => 1);
my $status = wait_until('the worker has tried', sub {
	my $seen = $node->relay_status;
	return (($seen->{published} || $seen->{state} eq 'misconfigured' || $seen->{last_error} =~ /uthentication/) && $seen, $seen);
});
is($status->{published}, 1, 'the worker takes values in any case, and ignores the variables') or diag $status->{last_error};

# ---- variables ----

$node->value('CREATE DATABASE shop');
$node->safe_psql('shop', $node->plain_sql . q{CREATE ROLE relay LOGIN; SELECT idem.grant_rights('relay', 'relay');});
my $conninfo = $node->connstr('shop') . ' user=relay';
local $ENV{IDEM_RELAY__DBNAME} = "$conninfo\n";
my @wrapper;

# Runs idem-relay --check with these variables and arguments.
sub check
{
	my ($name, $variables, $arguments, $exit, $pattern) = @_;
	local @ENV{ keys %$variables } = values %$variables;
	my $said;

	IPC::Run::run([ @wrapper, $ENV{IDEM_RELAY}, '--check', @$arguments ], '>&', \$said, IPC::Run::timeout($Idem::Wait::deadline));
	return like("status $?: $said", qr/\Astatus ${\($exit << 8)}: (?!.*sesame).*?$pattern/s, $name);
}

sub passes
{
	my ($name, $variables, @arguments) = @_;

	return check($name, $variables, \@arguments, 0, qr/(?<=^status 0: )\S+ LOG: .* has passed\n\z/);
}

sub properties
{
	my (%properties) = @_;

	return { map { ("IDEM_KAFKA__$_" => $properties{$_}) } keys %properties };
}

my %connection = (BOOTSTRAP_SERVERS => $brokers, SECURITY_PROTOCOL => 'SASL_PLAINTEXT', SASL_MECHANISM => 'PLAIN');
my %login = (%connection, SASL_USERNAME => 'shop', SASL_PASSWORD => "open-sesame\n");
my @plaintext = ('--brokers', $kafka->brokers);

passes('IDEM_RELAY__BROKERS, beside the variables of Services',
	{ IDEM_RELAY__BROKERS => $kafka->brokers, IDEM_RELAY_PORT => 'tcp://a:1', IDEM_KAFKA_SERVICE_HOST => 'a' });
passes('IDEM_RELAY__KAFKA_CONFIG, with values in any case', { IDEM_RELAY__KAFKA_CONFIG => $any_case });
passes('the command line wins',
	{ IDEM_RELAY__DBNAME => 'none', IDEM_RELAY__BROKERS => '127.0.0.1:1', IDEM_RELAY__KAFKA_CONFIG => "$folder/none" },
	'--dbname', $conninfo, '--kafka-config', file_with(''), @plaintext);
passes('empty variables are unset', { IDEM_RELAY__KAFKA_CONFIG => "\n", IDEM_RELAY__VERBOSE => '', IDEM_KAFKA__SASL_PASSWORD => '' },
	'--kafka-config', file_with($good));
check('a misspelt variable', { IDEM_RELAY__BROKER => 'sesame' }, \@plaintext, 2, qr/unknown environment variable IDEM_RELAY__BROKER$/m);
check('a word that is no boolean', { IDEM_RELAY__VERBOSE => 'sesame' }, \@plaintext, 2, qr/IDEM_RELAY__VERBOSE must be true or false/);
check('a misplaced password', { IDEM_RELAY__DBNAME => 'user=u;password=sesame' }, \@plaintext, 2, qr/IDEM_RELAY__DBNAME is malformed/);
check('a parameter of Prisma', { IDEM_RELAY__DBNAME => 'postgresql://u:sesame@127.0.0.1:1/d?sslmode=disable&schema=sesame' },
	\@plaintext, 2, qr/IDEM_RELAY__DBNAME has the URI parameter "schema", which libpq does not know/);
check("a piece of a password that looks like a parameter: $_", { IDEM_RELAY__DBNAME => "postgresql://$_" },
	\@plaintext, 2, qr/a password that is not percent-encoded/)
  foreach 'u:1/a?sesame=b@127.0.0.1:1/d', 'u@127.0.0.1:1/d?password=a&sesame=b';
check('no brokers', properties(BOOTSTRAP_SERVERS => ''), [], 2, qr/is required/);

passes('properties without a file', properties(%login));
passes('a JAAS login', properties(%connection, SASL_JAAS_CONFIG => qq{$module username="shop" password="open-sesame";}));
passes('variables override the file, its section, and another name of a property',
	properties(SASL_PASSWORD => 'open-sesame', SASL_MECHANISMS => 'plain', SSL_CA_LOCATION => $folder),
	'--kafka-config', file_with("$login\[shop]\nsasl.mechanism=SCRAM-SHA-256\nsasl.password=wrong\nssl.ca.location=$folder/none\n"));
foreach my $case (
	[ ACKS => 1, qr/"acks" is refused/ ],
	[ NONSENSE => 'sesame', qr/it is not a property/ ],
	[ SASL_PASWORD => 'sesame', qr/librdkafka \S+ does not know "sasl.pasword"/ ],
	[ SECURITY_PROTOCOL => 'sesame', qr/Invalid value/ ],
	[ SSL_KEY_LOCATION => "$folder/sesame", qr/could not read "ssl.key.location"/ ],
	[ SASL_KERBEROS_KINIT_CMD => 'true', qr/\S+ is refused, because it can run/ ],
	[ SASL_KERBEROS_PRINCIPAL => "sesame\ntrue", qr/it has a line break/ ],
	[ IDEM_KAFKA_TOKEN_FILE => 'sesame', qr/"idem.kafka_token_file" must be the full path/ ])
{
	my ($name, $value, $reason) = @$case;

	check("a mistake in IDEM_KAFKA__$name", properties(%login, $name => $value), [], 1, qr/ IDEM_KAFKA__$name: $reason/);
}
check("only $_ and no protocol", {}, [ '--kafka-config', file_with("$_\n"), @plaintext ], 1, qr/set security.protocol/)
  foreach "ssl.ca.location=$folder", 'sasl.password=sesame', 'idem.kafka_token_file=/token';
check('a variable and no protocol', properties(SSL_CA_LOCATION => $folder), \@plaintext,
	1, qr/set security.protocol to ssl,/);
passes('explicit plaintext', properties(SECURITY_PROTOCOL => 'plaintext', SSL_CA_LOCATION => $folder), @plaintext);
check('a password that is set twice', properties(%login, SASL_JAAS_CONFIG => qq{$module username="a" password="sesame";}),
	[], 1, qr/"sasl.password" is already set by IDEM_KAFKA__SASL_/);

my $relay = do {
	my $variables = { %{ properties(%login, DEBUG => 'all') }, IDEM_RELAY__VERBOSE => 'True' };
	local @ENV{ keys %$variables } = values %$variables;
	Idem::Relay->start([]);
};
$node->emit('t', payload => 2, database => 'shop');
$node->wait_published('shop');
is(join(' ', map { $_->{value} } read_topic($kafka, 't')), '1 2', 'idem-relay publishes with variables alone');
like($relay->logged, qr/\A(?!.*sesame).*DEBUG:/s, 'IDEM_RELAY__VERBOSE logs much, but no password');

# ---- a mounted file ----

check('a file of the user that others can read', {}, [ '--kafka-config', file_with($good, oct 644) ], 1, qr/others may read it/);
check('a file of the user that nobody can read', {}, [ '--kafka-config', file_with($good, 0) ], 1, qr/Permission denied/);

# Only root can give a file away, so a library tells the relay that it is another user.
my ($owner, $other) = ($>, $> + 1);
system_or_bail(qw(cc -shared -fPIC -x c -o), "$folder/other.so", file_with("unsigned geteuid(void) { return $other; }\n"));
check("another user's file with mode $_", { LD_PRELOAD => "$folder/other.so" },
	[ '--kafka-config', file_with($good, oct) ],
	1, qr/belongs to uid $owner, but must belong to the user that runs idem-relay \(uid $other\), or to root/)
  foreach qw(0644 0000);

SKIP:
{
	# In a user namespace, this user's files belong to root.
	skip 'no user namespaces', 7 unless $ENV{CI} || run_log([qw(unshare --map-root-user true)]);
	@wrapper = qw(unshare --map-root-user);
	my $mounted = sub {
		my $path = file_with(@_);

		symlink $path, "$path.data" and symlink "$path.data", "$path.link" or die "$path: $!";
		return ('--kafka-config', "$path.link");
	};
	my $one_warning = qr/(?<=^status 0: )\S+ WARNING: [^\n]*others can read a secret(?!.*WARNING).*has passed/s;

	passes("root's file with mode $_ and no secret", properties(SASL_PASSWORD => 'open-sesame'), $mounted->($login, oct))
	  foreach qw(0644 0444);
	passes("root's file with mode 0440 and a secret", {}, $mounted->($good, oct 440));
	check('a secret that others can read', {}, [ $mounted->($good, oct 644) ], 0, $one_warning);
	check('also that of another database', {}, [ $mounted->("[other]\nssl.key.pem=sesame\n", oct 644), @plaintext ], 0, $one_warning);
	check("root's file with mode $_", {}, [ $mounted->($good, oct) ], 1, qr/may write it/) foreach qw(0664 0646);
	@wrapper = ();
}

# ---- --check ----

my $publisher = $node->value('SELECT idem.relay_pid()', 'shop');
passes('beside a publisher', {}, @plaintext);
is($node->value('SELECT idem.relay_pid()', 'shop'), $publisher, 'which keeps its lock');
$relay->end('TERM');
$node->wait_state('not running', 'shop');

# The session of a check that has taken the lock or written would show in the log.
$node->value(q{ALTER ROLE relay SET log_statement = 'all'});
my $log_offset = -s $node->logfile;
my $report = 'SELECT xmin, * FROM idem.relay_report';
my $reported = $node->value($report, 'shop');
passes('without a publisher', {}, @plaintext);
my $protocol = $node->value(q{SELECT pg_get_functiondef('idem.relay_protocol'::regproc)}, 'shop');
$node->value('CREATE OR REPLACE FUNCTION idem.relay_protocol() RETURNS integer RETURN 999', 'shop');
check('another protocol', {}, \@plaintext, 1, qr/protocols differ/);
$node->value($protocol, 'shop');
is($node->value($report, 'shop'), $reported, 'neither check has written the status');
like(slurp_file($node->logfile, $log_offset), qr/\A(?!.*idem\.relay_start\().*idem\.plain_version\(/s, 'or asked for the lock');
$node->value('ALTER ROLE relay RESET log_statement');

# All that grant_rights gives, so that the list of --check can't fall behind.  Only other roles need id_from.
my @routines = split /\n/, $node->value(<<'END', 'shop');
SELECT 'EXECUTE ON ROUTINE ' || oid::regprocedure FROM pg_proc, aclexplode(proacl) WHERE grantee = 'relay'::regrole AND proname <> 'id_from'
END
my @tables = split /\n/, $node->value(<<'END', 'shop');
SELECT privilege_type || ' ON ' || oid::regclass FROM pg_class, aclexplode(relacl) WHERE grantee = 'relay'::regrole AND relname !~ '_(?!63)\d\d$'
END
cmp_ok(@routines + @tables, '>', 20, 'the role has rights to lose');
foreach my $right (@routines, @tables, 'USAGE ON SCHEMA idem', 'UPDATE (attempts) ON idem.outbox', 'UPDATE (published_at) ON idem.outbox_07')
{
	my ($object) = $right =~ / ON .*?(\w+)(?:\(|$)/;

	$node->value("REVOKE $right FROM relay", 'shop');
	check("without $right", {}, \@plaintext, 1, qr/\b$object\b.*grant_rights/s);
	$node->value("GRANT $right TO relay", 'shop');
}
$node->value('REVOKE USAGE ON SCHEMA public FROM PUBLIC', 'shop');
check('without the schema of idem_sweep', {}, \@plaintext, 1, qr/USAGE on schema public/);
$node->value('GRANT USAGE ON SCHEMA public TO PUBLIC', 'shop');

check('a refused login to the database', { IDEM_RELAY__DBNAME => "$conninfo user=nobody" }, \@plaintext, 1, qr/could not connect to the database.*"nobody"/s);
check('no install', { IDEM_RELAY__DBNAME => "$conninfo dbname=template1" }, \@plaintext, 1, qr/idem is not installed/);
check('a read-only database', { PGTARGETSESSIONATTRS => 'any', PGOPTIONS => '-c default_transaction_read_only=on' }, \@plaintext, 1, qr/is read-only/);
check('a misspelt section', {}, [ '--kafka-config', file_with("$good\[Shop]\n") ], 1, qr/must be spelt/);
check('a refused login to Kafka', properties(%login, SASL_PASSWORD => 'wrong-sesame'), [], 1, qr/Kafka refuses the login/);

$node->value(q{SELECT outbox_emit('t', 'k', 'e', '{}')}, 'shop');
my $outdated = { %{ properties(%login, SASL_PASSWORD => 'wrong-sesame') }, IDEM_TEST_MINUTE => 2 };
my $refused = do {
	local @ENV{ keys %$outdated } = values %$outdated;
	Idem::Relay->start([ '--dbname', $conninfo ]);
};
is($refused->end, 1 << 8, 'a relay exits when Kafka keeps refusing the password of its environment');
like($refused->logged, qr/\A(?!.*sesame).*Kafka keeps refusing the password/s, 'and says why');

# It takes connections, and never answers.
my $silent = IO::Socket::INET->new(Listen => 9, LocalAddr => '127.0.0.1') or die "listen: $!";
my $to_silent = { IDEM_RELAY__DBNAME => 'host=127.0.0.1 connect_timeout=0 port=' . $silent->sockport };
my $waiting = do {
	local @ENV{ keys %$to_silent } = values %$to_silent;
	Idem::Relay->start([ '--check', @plaintext ]);
};
$silent->timeout($Idem::Wait::deadline);
my $accepted = $silent->accept;
is($waiting->end('TERM'), 1 << 8, 'a check that is interrupted has not passed');
check('a silent database', { %$to_silent, IDEM_TEST_MINUTE => 1 }, \@plaintext, 1, qr/timed out while it waited for the database/);
check('a silent broker', { IDEM_TEST_MINUTE => 2 }, [ '--brokers', '127.0.0.1:' . $silent->sockport ], 1, qr/timed out/);

# ---- short-lived passwords ----

my $script = file_with((blocks('Short-lived passwords', 'sh'))[0]);
local $ENV{PGPASSFILE} = "$folder/pgpass";

# Runs the manual's script with a mock of the provider's command, and returns whether it has succeeded.
sub renew
{
	my ($output, $exit) = @_;
	my @command = ('sh', '-c', 'cat "$0"; exit $1', file_with("$output\n"), $exit);

	return run_log([ 'sh', $script, $ENV{PGPASSFILE}, @command ]);
}

# Makes a new token of 2,000 characters the only valid password.
sub issue_token
{
	my ($serial) = @_;
	my $token = substr('db.example:5432/?Action=connect&Token=a\\b:' . 'sesame%2F' x 250, 0, 1999) . $serial;

	$node->value("ALTER ROLE relay PASSWORD '$token'");
	return $token;
}

sub publishes_with_token
{
	my ($serial, $name) = @_;

	$node->emit('tokens', key => 'k', payload => $serial, database => 'shop');
	$node->wait_published('shop');
	return is_deeply([ uniq map { $_->{value} } read_topic($kafka, 'tokens') ], [ 1 .. $serial ], $name);
}

# Like the providers, the server asks for the password itself, and not for a proof of it.
$kafka->create_topic('tokens', 1);
truncate $node->data_dir . '/pg_hba.conf', 0 or die "pg_hba.conf: $!";
$node->append_conf('pg_hba.conf', "local all relay password\nlocal all all trust");
$node->restart;

my $token = issue_token(1);
check('a token that is not escaped', { PGPASSFILE => file_with("*:*:*:*:$token\n") }, \@plaintext,
	1, qr/authentication failed/);
ok(renew($token, 0), "the manual's script writes a password file");
ok(!renew('an error', 1), "it fails if the provider's command does");
ok(!renew('', 0), 'or if that prints no token');
$relay = Idem::Relay->start(\@plaintext);
publishes_with_token(1, 'the file still has the token, with which the relay publishes');

$token = issue_token(2);
$node->value(q{SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE usename = 'relay'});
$relay->wait_logged(qr/authentication failed/);
ok(renew($token, 0), 'the script replaces an expired token');
publishes_with_token(2, 'and the relay logs in with the new one');
is($relay->end('TERM'), 0, 'in the same process');
unlike($relay->logged, qr/sesame/, 'it has logged neither token');

# Answers a login, if one is waiting, with a request for the password and then with an error.
sub refuse_login
{
	my ($listener, $message) = @_;
	my $client = $listener->accept or return;
	my $fields = "SFATAL\0C28000\0M$message\0\0";
	local $SIG{PIPE} = 'IGNORE';

	foreach my $answer (pack('a N N', 'R', 8, 3), pack('a N a*', 'E', 4 + length $fields, $fields))
	{
		sysread $client, my $request, 65536;
		syswrite $client, $answer;
	}
	return;
}

# These are the words of RDS and of Azure.
foreach my $message ('PAM authentication failed for user "relay"', 'The access token has expired.')
{
	my $provider = IO::Socket::INET->new(Listen => 9, LocalAddr => '127.0.0.1', Timeout => 0.1) or die "listen: $!";
	local @ENV{qw(PGPASSWORD PGSSLMODE PGGSSENCMODE IDEM_TEST_MINUTE)} = ($token, 'disable', 'disable', 1);

	$relay = Idem::Relay->start([ '--dbname', 'host=127.0.0.1 port=' . $provider->sockport, @plaintext ]);
	wait_until("the relay gives up after: $message", sub {
		refuse_login($provider, $message);
		return scalar($relay->logged =~ /keeps refusing the password/);
	});
	is($relay->end, 1 << 8, "with a token that it can't reload, the relay exits after: $message");
	unlike($relay->logged, qr/sesame/, 'and has not logged the token');
}

done_testing;
