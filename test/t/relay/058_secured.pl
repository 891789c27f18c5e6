# A Kafka with TLS and logins: how the relay connects to it, what it says when it can't, and how it
# takes over another certificate, user or password while events go on.
#
# librdkafka before 2.6.1 can't log in to this Kafka by SCRAM, and the relay says so.
#
# needs: kafka
# forms: extension
# release: plain

use strict;
use warnings FATAL => 'all';

use POSIX ();
use PostgreSQL::Test::Utils;
use Test::More;

use Idem::Certificates;
use Idem::Cluster;
use Idem::Consumer;
use Idem::Events;
use Idem::Kafka;
use Idem::Proxy;
use Idem::Wait;

my %password = map { $_ => "secret-of-$_" } qw(shop till);
$password{'$ConnectionString'} = 'Endpoint=sb://localhost/;SharedAccessKey=secret-of-hub=';
my $ca = Idem::Certificates->new;
my $stranger = Idem::Certificates->new;

sub tls
{
	my ($protocol, $files, %more) = @_;

	return {
		protocol => $protocol,
		'ssl.keystore.type' => 'PEM',
		'ssl.keystore.location' => $files->{both},
		'ssl.truststore.type' => 'PEM',
		'ssl.truststore.location' => $ca->file,
		%more
	};
}

my %login = (
	'sasl.enabled.mechanisms' => 'PLAIN',
	'plain.sasl.jaas.config' => 'org.apache.kafka.common.security.plain.PlainLoginModule required '
	  . join(' ', map { qq{user_$_="$password{$_}"} } sort keys %password) . ';');
my @scram = qw(SCRAM-SHA-256 SCRAM-SHA-512);
my $kafka = Idem::Kafka->new(
	listeners => {
		SCRAM => {
			protocol => 'SASL_PLAINTEXT',
			'sasl.enabled.mechanisms' => join(',', @scram),
			map { (lc "$_.sasl.jaas.config" => 'org.apache.kafka.common.security.scram.ScramLoginModule required;') } @scram
		},
		TLS => tls('SSL', $ca->sign('localhost')),
		MUTUAL => tls('SSL', $ca->sign('localhost'), 'ssl.client.auth' => 'required'),
		EXPIRED => tls('SSL', $ca->sign('localhost', days => 0)),
		ELSEWHERE => tls('SSL', $ca->sign('elsewhere.example')),
		LOGIN => { protocol => 'SASL_PLAINTEXT', %login },
		SECURE => tls('SASL_SSL', $ca->sign('localhost'), %login),
	});
$kafka->create_topics([qw(t other new)], 3);
$kafka->administrate('user', $_, $password{$_}) foreach qw(shop till);

my $file = PostgreSQL::Test::Utils::tempdir('config') . '/kafka.conf';
write_config('');
my $node = Idem::Cluster->start_new('main', conf => "idem.kafka_config_file = '$file'\n" . ($ENV{IDEM_PLAIN} ? '' : "log_min_messages = debug5\n"));
my $emitted = 0;

sub write_config
{
	my ($text) = @_;

	append_to_file("$file.new", $text);
	chmod 0600, "$file.new" or die "$file.new: $!";
	rename "$file.new", $file or die "$file: $!";
	return;
}

sub configure
{
	write_config($_[0]);
	$node->reload_relay;
	return;
}

sub emit
{
	$emitted++;
	return $node->value(q{SELECT outbox_emit('t', 'key', 'e', '{}')});
}

sub lines
{
	my (%properties) = @_;

	return join '', map { "$_=$properties{$_}\n" } sort keys %properties;
}

sub connection
{
	my ($listener, %more) = @_;

	return lines('bootstrap.servers' => $kafka->at($listener), %more);
}

my %trust = ('ssl.ca.location' => $ca->file);

sub user { return ('sasl.mechanism' => 'PLAIN', 'sasl.username' => $_[0], 'sasl.password' => $_[1] // $password{ $_[0] }) }

# ---- what it says when it can't connect ----

$node->wait_state('no brokers') unless $node->{plain};
# The Kafka program, which knows the version, starts once there are brokers.
write_config("bootstrap.servers=127.0.0.1:1\n");
$node->reload;
$node->start_relay('postgres', '--verbose');
my ($major, $minor, $patch) = split /\./,
  wait_until('the version of librdkafka is shown', sub { return $node->value(q{SELECT librdkafka FROM idem.relay_status WHERE brokers <> ''}) });
my $version = $major * 10000 + $minor * 100 + $patch =~ s/\D.*//r;
my $has_scram = $version >= 20601;
my @with_scram = map { [ "a login by $_" => connection('SCRAM', 'security.protocol' => 'sasl_plaintext', user('shop'), 'sasl.mechanism' => $_) ] } @scram;

emit();
$node->wait_state('waiting for broker');
my $client = $ca->sign('client');
my $foreign = $stranger->sign('client');
my $published_port = PostgreSQL::Test::Cluster::get_free_port();
my $forwarder = Idem::Proxy->new($published_port, 1);
foreach my $case (
	[ 'plain text to a port with TLS' => connection('TLS'), qr/wants TLS/ ],
	[ 'plain text to a port with TLS and a login' => connection('SECURE'), qr/wants TLS/ ],
	[ 'a broker that is down behind a proxy' => "bootstrap.servers=127.0.0.1:$published_port\n",
		qr/down behind a proxy.*PostgreSQL\.$/ ],
	[ 'no login where Kafka wants one' => connection('LOGIN'), qr/wants a login/ ],
	[ 'TLS to a port without' => lines('bootstrap.servers' => $kafka->brokers, 'security.protocol' => 'ssl', %trust), qr/does not speak TLS/ ],
	[ 'an authority that is not known' => connection('TLS', 'security.protocol' => 'ssl', 'ssl.ca.location' => $stranger->file), qr/certificate has expired.*authority/ ],
	[ 'a certificate that has expired' => connection('EXPIRED', 'security.protocol' => 'ssl', %trust), qr/certificate has expired/ ],
	[ 'a certificate of another host' => connection('ELSEWHERE', 'security.protocol' => 'ssl', %trust), qr/another host name/ ],
	[ 'no certificate where Kafka wants one' => connection('MUTUAL', 'security.protocol' => 'ssl', %trust), qr/wants a certificate/ ],
	[ 'a wrong password' => connection('SECURE', 'security.protocol' => 'sasl_ssl', %trust, user('shop', 'wrong-secret')), qr/refuses the login/ ],
	[ 'a way to log in that is not offered' => connection('LOGIN', 'security.protocol' => 'sasl_plaintext', user('shop'), 'sasl.mechanism' => 'SCRAM-SHA-256'), qr/does not offer/ ],
	$has_scram ? () : (map { [ @$_, qr/cannot log in by SCRAM/ ] } @with_scram),
	[ 'a name that does not exist' => "bootstrap.servers=kafka.invalid:9092\n", qr/cannot find this host name/ ],
	[ 'a port where nothing listens' => "bootstrap.servers=127.0.0.1:1\n", qr/Nothing listens/ ])
{
	my ($what, $config, $hint) = @$case;

	configure($config);
	my $status = wait_until("$what is named", sub {
		my $seen = $node->relay_status;
		return ($seen->{state} eq 'waiting for broker' && $seen->{hint} =~ $hint && $config =~ /=\Q$seen->{brokers}\E$/m && $seen, $seen);
	});
	pass("$what: $status->{last_error}");
}

# ---- how it connects ----

foreach my $case (
	[ 'TLS' => connection('TLS', 'security.protocol' => 'ssl', %trust) ],
	[ 'TLS, each side with a certificate' => connection('MUTUAL', 'security.protocol' => 'ssl', %trust, 'ssl.certificate.location' => $client->{certificate}, 'ssl.key.location' => $client->{key}) ],
	$has_scram ? @with_scram : (),
	[ 'a login' => connection('LOGIN', 'security.protocol' => 'sasl_plaintext', user('shop')) ],
	[ 'TLS and a login' => connection('SECURE', 'security.protocol' => 'sasl_ssl', %trust, user('shop')) ])
{
	my ($what, $config) = @$case;
	my ($listener) = $config =~ /^bootstrap\.servers=(.*)/m;

	configure($config);
	wait_until("$what: the relay connects so", sub { my $seen = $node->relay_status; return (($seen->{brokers} // '') eq $listener, $seen) });
	emit();
	$node->wait_published;
	is(scalar(read_topic($kafka, 't')), $emitted, "$what: the events are there");
}

# ---- files as vendors hand them out ----

my $secure = $kafka->at('SECURE');
my $module = 'org.apache.kafka.common.security.plain.PlainLoginModule';
my $common = connection('SECURE', 'security.protocol' => 'SASL_SSL', %trust);
foreach my $case (
	[ 'Confluent, librdkafka' => "${common}sasl.mechanisms=PLAIN\nsasl.username=till\nsasl.password=$password{till}\nsession.timeout.ms=45000\nclient.id=x\n" ],
	[ 'Confluent, Java' => "${common}sasl.jaas.config=$module required username='shop' password='$password{shop}';\nsasl.mechanism=PLAIN\n"
		  . "client.dns.lookup=use_all_dns_ips\nacks=all\nbasic.auth.user.info=a:wrong-secret\n" ],
	[ 'Azure, saved on Windows' => "\xEF\xBB\xBF" . ("${common}sasl.mechanism=PLAIN\nmetadata.max.age.ms=180000\nrequest.timeout.ms=60000\n"
			  . qq{sasl.jaas.config=$module required \\\n  username="\$ConnectionString" \\\n  password="$password{'$ConnectionString'}";\n}) =~ s/\n/\r\n/gr ],
	[ 'the rest of Java\'s syntax' => "! a remark\nbootstrap.servers : " . $secure =~ s/:/\\:/r . "\nsecurity.protocol SASL_SSL\nsasl.mechanism:PLAIN\n" . lines(%trust)
		  . qq{sasl.jaas.config=$module required username\\=\\u0073hop password\\="$password{shop}";} ])
{
	my ($what, $config) = @$case;
	my $before = $node->relay_status->{pid};

	configure($config);
	$node->wait_new_worker($before);
	emit();
	$node->wait_published;
	is(scalar(read_topic($kafka, 't')), $emitted, "$what: the events are there");
}

# ---- mistakes ----

my $pid = $node->relay_status->{pid};
my $pipe = "$file.pipe";
POSIX::mkfifo($pipe, 0600) or die "$pipe: $!";
my $good = connection('SECURE', 'security.protocol' => 'sasl_ssl', %trust, user('shop'));
foreach my $case (
	[ 'no =', "$good# a remark\n\nsasl.username\n", qr/line 9: it must have the form name=value/ ],
	[ 'a property twice', "${good}sasl.username=x\n", qr/line 7: "sasl.username" is already set in line 4/ ],
	[ 'several mistakes', "${good}acks=0\nlinger.ms=5\nenable.idempotence=false\n", qr/lines 7, 9; line 7: "acks".*line 9: "enable.idempotence"/ ],
	[ 'a password on a line of its own', "${good}wrong-secret=\n", qr/line 7: it is not a property/ ],
	[ 'a password after a colon', "${good}sasl.password: wrong-secret=\n", qr/line 7: "sasl.password" is already set/ ],
	[ 'a stray backslash', "bootstrap.servers=127.0.0.1:1,\\\nsasl.password: wrong-secret\n", qr/line 1: it ends with a backslash/ ],
	[ 'another JAAS login', "sasl.jaas.config=a.OtherModule required key='wrong-secret';\n", qr/line 1: .*set sasl.username/ ],
	[ 'UTF-16', $good =~ s/(.)/$1\0/gsr, qr/save it as UTF-8/ ],
	[ 'no protocol', $good =~ s/^security.protocol.*//mr, qr/set security.protocol to sasl_ssl/ ],
	[ 'no mechanism', $good =~ s/^sasl.mechanism.*//mr, qr/set sasl.mechanism/ ],
	[ 'a command in a principal', "${good}sasl.kerberos.principal=shop; true\n", qr/"sasl.kerberos.principal" is refused, because it can run/ ],
	[ 'a comment after topics', "${good}idem.topics=audit # not t\n", qr/line 7: .*nor a comment/ ],
	[ 'a section in another case', "$good\[Postgres]\n", qr/\[Postgres\] must be spelt \[postgres\]/ ],
	[ 'a name that nobody knows', "${good}sasl.usrname=x\n", qr/line 7: librdkafka \S+ does not know "sasl.usrname"/ ],
	[ 'what idem sets', "${good}acks=1\n", qr/line 7: "acks" is refused: the file can only set/ ],
	[ 'what runs programs', "${good}sasl.kerberos.kinit.cmd=true\n", qr/line 7: "sasl.kerberos.kinit.cmd" is refused, because it can run/ ],
	$version < 20500 ? [ 'compression by a library that can crash in it', "${good}compression.type=lz4\n", qr/line 7: "compression.type" is refused: librdkafka \S+ can crash/ ] : (),
	[ 'what loads a library', "${good}plugin.library.paths=x\n", qr/line 7: "plugin.library.paths" is refused, because it can run/ ],
	[ 'a certificate that is not there', "${good}ssl.certificate.location=/nowhere/shop.crt\n", qr{line 7: could not read "/nowhere/shop.crt": No such file} ],
	[ 'a certificate that is a pipe', "${good}ssl.certificate.location=$pipe\n", qr/line 7: "\Q$pipe\E" is not a regular file/ ],
	[ 'a file without a certificate', $good =~ s/^(ssl\.ca\.location)=.*/$1=$file/mr, qr/ssl\.ca\.location failed/ ],
	[ 'a value that can\'t be', $good =~ s/sasl_ssl/wrong-secret/r, qr/line 5: (?!.*wrong-secret).*security\.protocol/ ])
{
	my ($what, $config, $message) = @$case;

	configure($config);
	# After an error about a certificate, idem-relay rereads the file by itself, and tests it again.
	my $refused = wait_until("$what is named", sub {
		my $seen = $node->relay_status;
		return ($seen->{last_error} =~ $message && $seen->{hint} !~ /being tested/ && $seen, $seen);
	});
	like($refused->{hint}, qr/keeps the old connection/, "$what: $refused->{last_error}");
}
chmod 0644, $file or die;
$node->reload_relay;
wait_until('a file that others can read is refused', sub { my $seen = $node->relay_status; return (scalar($seen->{last_error} =~ /others may read it/), $seen) });
unlink $file;
$node->reload_relay;
wait_until('a missing file is named', sub { my $seen = $node->relay_status; return (scalar($seen->{last_error} =~ /No such file/), $seen) });
rename $pipe, $file or die "$file: $!";
$node->reload_relay;
wait_until('a pipe is not read, since the worker would wait for it', sub { my $seen = $node->relay_status; return (scalar($seen->{last_error} =~ /not a regular file/), $seen) });
unlink $file;
configure(connection('SECURE', 'security.protocol' => 'sasl_ssl', %trust, user('shop', 'wrong-secret')));
wait_until('a wrong password is tried first', sub { my $seen = $node->relay_status; return (scalar($seen->{last_error} =~ /uthentication/), $seen) });
emit();
$node->wait_published;
is($node->relay_status->{pid}, $pid, 'the old connection goes on all the time');
configure("$good\nacks=1\n");
$node->value("SELECT pg_terminate_backend($pid)");
ok($node->wait_misconfigured(qr/"acks" is refused/), 'a relay that starts with a mistake names it');
configure($good);
$node->wait_state('running');

# A client of its own asks about a new topic, and another one sends the first row without a key.  Both read the files again.
emit();
$node->wait_published;
rename $ca->file, $ca->file . '.gone' or die;
$node->emit('new', payload => 1);
wait_until('a certificate that is gone is named', sub { my $seen = $node->relay_status; return (scalar($seen->{last_error} =~ /ssl\.ca\.location failed/), $seen) });
rename $ca->file . '.gone', $ca->file or die;
$node->reload_relay;
$node->wait_published;
is(scalar(read_topic($kafka, 'new')), 1, 'when it is back, a reload is enough');

# ---- changes under load ----

my $writer = $node->session;
my $loaded = 0;

sub load
{
	$writer->query(q{SELECT count(outbox_emit('t', 'key-' || i % 20, 'e', to_jsonb(i))) FROM generate_series(1, 500) AS i});
	$loaded += 500;
	return;
}

foreach my $change (
	[ 'another user' => connection('SECURE', 'security.protocol' => 'sasl_ssl', %trust, user('till')) ],
	[ 'another way' => connection('MUTUAL', 'security.protocol' => 'ssl', %trust, 'ssl.certificate.location' => $client->{certificate}, 'ssl.key.location' => $client->{key}) ],
	[ 'another certificate in the same file' => undef ])
{
	my ($what, $config) = @$change;
	my $before = $node->relay_status->{pid};

	load() foreach 1 .. 5;
	if ($config) { configure($config) }
	else
	{
		my $renewed = $ca->sign('client');

		rename $renewed->{$_}, $client->{$_} foreach qw(certificate key);
		$node->reload_relay;
	}
	wait_until("$what is taken over", sub {
		load();
		my $seen = $node->relay_status;
		return ($seen->{pid} && $seen->{pid} != $before && $seen->{state} eq 'running', $seen);
	});
}
$node->wait_published;
# A worker that ends waits for Kafka for a second.  If the machine stands still for so long, a window is
# repeated: 051_told_to_end.pl looks at repeats.
delivered_ok(compare($node, $kafka, 't'), 'events during the changes', rows => $emitted + $loaded, published => $emitted + $loaded, repeats => 5000);
is($node->value('SELECT order_violations FROM idem.relay_status'), 0, 'none is out of order');

# ---- sections, and which topics may be written ----

configure("bootstrap.servers=127.0.0.1:1\n[ \"postgres\" ]\n" . connection('TLS', 'security.protocol' => 'ssl', %trust, 'idem.topics' => 'o*, x') . "[nosuch]\nbootstrap.servers=127.0.0.1:1\n");
wait_until('the section is taken over', sub { my $seen = $node->relay_status; return (($seen->{brokers} // '') eq $kafka->at('TLS'), $seen) });
$node->value(q{SELECT outbox_emit('other', 'key', 'e', '{}')});
emit();
wait_until('a topic that this database may not write to stops', sub { my $seen = $node->relay_status; return (scalar($seen->{last_error} =~ /topic "t" is not among those of idem\.topics/), $seen) });
wait_until('another one is written to', sub { return $node->value(q{SELECT published_at IS NOT NULL FROM idem.outbox WHERE topic = 'other'}) eq 't' });
like(slurp_file($node->logfile), qr/section for database "nosuch", which does not exist/, 'a section of nobody is logged') unless $node->{plain};

# ---- compression ----

my $large = q{SELECT outbox_emit('other', 'key', 'large', (SELECT jsonb_agg(to_jsonb('the same again'::text)) FROM generate_series(1, 100000)))};
SKIP:
{
	skip 'librdkafka before 2.5.0 can crash while it compresses', 1 if $version < 20500;
	configure(connection('TLS', 'security.protocol' => 'ssl', %trust, 'compression.type' => 'lz4'));
	wait_until('the relay compresses', sub { $node->value($large); return $node->value(q{SELECT count(*) > 0 FROM idem.outbox WHERE event_type = 'large' AND published_at IS NOT NULL}) eq 't' });
	$node->value(q{DELETE FROM idem.outbox WHERE published_at IS NULL});
	my ($record) = grep { header($_, 'ce_type') eq 'large' } read_topic($kafka, 'other');
	cmp_ok(length $record->{value}, '>', 1_700_000, 'an event that is too large for its topic is sent if it fits when it is compressed');
}

# ---- secrets ----

configure(connection('SECURE', 'security.protocol' => 'sasl_ssl', %trust, user('shop'), debug => 'all'));
wait_until('the relay connects with a full log', sub { my $seen = $node->relay_status; return (($seen->{brokers} // '') eq $kafka->at('SECURE'), $seen) });
$node->wait_published;
my $log = slurp_file($node->logfile);
like($log, qr/DEBUG:  idem relay: .*SASL/, 'the log is full');
unlike($log, qr/(?:secret-of|wrong-secret)/, 'no secret is in the log');
unlike($node->value(q{SELECT string_agg(s::text, '') || (SELECT r::text FROM idem.relay_status AS r) FROM pg_settings AS s}), qr/(?:secret-of|wrong-secret)/, 'nor in settings and views');

$writer->quit;
$node->stop;
done_testing;
