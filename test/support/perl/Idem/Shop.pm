# A service that takes orders, as the folders of examples/ have it, and what it has to answer.
#
#	my $shop = Idem::Shop->new('Express', $node, 'PORT=' . PORT, 'node', 'service.js');
#	$shop->check_readme('examples/express/README.md');	what it says to send
#	$shop->check;						every answer of it, but for a database that is away
#	my $socket = $shop->ask(key('k-1'));	sends a request, and does not wait for the answer
#	my ($answer, $headers) = answer($socket);		"201 no BODY"; yes: it is a replay
#	orders($node, 2, 'what');			there are two orders by now, each with one event
#	my $folder = library('python');		what such a program needs; undef: it can't be had
#
# PORT stands for a free port.  The database is "shop", the role "shop_app".

package Idem::Shop;

use strict;
use warnings FATAL => 'all';

use Exporter 'import';
use File::Basename qw(basename);
use IO::Socket::INET ();
use IPC::Run ();
use PostgreSQL::Test::Cluster;
use PostgreSQL::Test::Utils ();
use Test::More;

use Idem::Wait;

our @EXPORT = qw(answer environment key library orders PORT);

use constant PORT => "a free port\n";

my %request = (Authorization => 'Bearer token-of-asha', 'Content-Type' => 'application/json');
my $uuid = '[0-9a-f]{8}-[0-9a-f-]{27}';

# What tells a program where the database is.
sub environment
{
	my ($node) = @_;

	return ('PGHOST=127.0.0.1', 'PGPORT=' . $node->port, 'PGUSER=shop_app', 'PGDATABASE=shop');
}

# A folder that test/lib.sh fills once: python, go, or maven.
sub library
{
	my ($kind) = @_;
	my $printed = '';

	IPC::Run::run([ 'bash', '-c', '. test/lib.sh && libraries "$1"', 'bash', $kind ], '>', \$printed) or return;
	chomp $printed;
	return $printed;
}

# Starts the service; the kernel ends it with this program.
sub new
{
	my ($class, $name, $node, @command) = @_;
	my $port = PostgreSQL::Test::Cluster::get_free_port();
	my $log = "$PostgreSQL::Test::Utils::log_path/" . basename($0, '.pl') . "_service_\L$name\E.log";
	my $self = bless { name => $name, node => $node, port => $port }, $class;

	$self->{process} = IPC::Run::start(
		[ 'setpriv', '--pdeathsig', 'KILL', 'env', environment($node), map { s/\Q${\PORT}\E/$port/r } @command ],
		'<', \undef, '>', $log, '2>&1');
	wait_until("$name takes connections",
		sub { $self->{process}->pumpable or die "$name has ended, see $log"; return IO::Socket::INET->new("127.0.0.1:$port") ? 1 : (0, $@) });
	return $self;
}

sub stop { $_[0]{process}->kill_kill; return }

sub url { return "http://127.0.0.1:$_[0]{port}/orders" }

# How many orders there are by now, each with one event.
sub orders
{
	my ($node, $count, $what) = @_;

	is( $node->value(<<'END', 'shop'), "$count|$count|$count", $what);
SELECT (SELECT count(*) FROM orders), (SELECT count(*) FROM idem.outbox),
	(SELECT count(*) FROM orders JOIN idem.outbox ON payload = jsonb_build_object('order', order_id))
END
	return;
}

sub key { return (headers => { 'Idempotency-Key' => $_[0] }) }

sub ask
{
	my ($self, %change) = @_;
	my %headers = (%request, %{ $change{headers} // {} });
	my $content = $change{body} // '{"item": "tea", "price": 4.90}';
	my $socket = IO::Socket::INET->new("127.0.0.1:$self->{port}") or die "no connection: $@";

	local $SIG{PIPE} = 'IGNORE';	# a service may refuse a body before it has read all of it
	$headers{'Content-Length'} = length $content;
	print $socket join("\r\n", 'POST ' . ($change{path} // '/orders') . ' HTTP/1.0', (map { "$_: $headers{$_}" } grep { defined $headers{$_} } sort keys %headers), '', $content);
	return $socket;
}

# "status replayed? body" of the answer, and its headers.
sub answer
{
	my ($socket) = @_;
	local $SIG{ALRM} = sub { die "no answer within $Idem::Wait::deadline s" };
	alarm $Idem::Wait::deadline;
	my $text = join '', <$socket>;
	alarm 0;
	my ($status, $headers, $content) = $text =~ /^HTTP\S+ (\d+)[^\n]*\n(.*?)\r\n\r\n(.*)\z/s;

	return ($status . ($headers =~ /^idempotent-replayed: true/mi ? ' yes ' : ' no ') . $content, $headers);
}

sub answer_to { return (answer(ask(@_)))[0] }

# What a README says to send with curl: an order, and sent again, a replay.
sub check_readme
{
	my ($self, $file) = @_;
	my ($curl) = PostgreSQL::Test::Utils::slurp_file($file) =~ /^    (curl .*?)\n\n/ms;
	my ($body) = $curl =~ /-d '([^']+)'/;
	my @request = (headers => { $curl =~ /-H '([^:]+): ([^']+)'/g }, body => $body);
	my $first = $self->answer_to(@request);

	like($first, qr/^201 no \{"order": "$uuid"\}$/, "$self->{name}: the command of the README places an order");
	is($self->answer_to(@request), $first =~ s/no/yes/r, "$self->{name}: sent again, it gets the same answer as a replay");
	return;
}

# Places four orders.
sub check
{
	my ($self) = @_;
	my ($name, $node) = @$self{qw(name node)};
	my $count = $node->value('SELECT count(*) FROM orders', 'shop');
	my $records = 'SELECT count(*) FROM idem.idempotency';

	my $port = sprintf '%04X', $self->{port};
	my @listening = map { PostgreSQL::Test::Utils::slurp_file($_) =~ /: (\w+):$port \S+ 0A /g } glob '/proc/net/tcp*';
	like("@listening", qr/^(?:0{16}FFFF0000)?0100007F$/, "$name: listens only on loopback");

	my ($first, $headers) = answer($self->ask(key($name)));
	like($first, qr/^201 no \{"order": "$uuid"\}$/, "$name: an order is placed");
	like($headers, qr/^content-type: application\/json\r?$/mi, "$name: its answer is JSON");
	is($self->answer_to(key($name)), $first =~ s/no/yes/r, "$name: the retry gets the same bytes, as a replay");
	is( $node->value("SELECT response_status || ' no ' || convert_from(response_body, 'UTF8') FROM idem.idempotency WHERE idempotency_key = '$name'", 'shop'),
		$first, "$name: which are those that are stored");
	like($self->answer_to(key($name), body => '{"item": "coffee"}'), qr/^409 no .*"idempotency_key_reused"/, "$name: another request under the key is refused");
	orders($node, $count + 1, "$name: one order, one event");

	# What is refused leaves no record.
	my $before = $node->value($records, 'shop');
	like($self->answer_to(headers => { Authorization => undef, 'Idempotency-Key' => $name }), qr/^401 /, "$name: who is not known hears no answer of others");
	like($self->answer_to(headers => { Authorization => 'Bearer x', 'Idempotency-Key' => 'new' }), qr/^401 /, "$name: and claims no key");
	# A name that each object of JavaScript has.
	like($self->answer_to(headers => { Authorization => 'constructor', 'Idempotency-Key' => 'new' }), qr/^401 /, "$name: whatever the credentials are");
	like($self->answer_to(key(undef)), qr/^400 no .*"idempotency_key_missing"/, "$name: a key is missing");
	like($self->answer_to(key('undefined')), qr/^400 no .*"idempotency_key_malformed"/, "$name: a key is malformed");
	like($self->answer_to(key('new'), body => '{"item": "tea", "item": "coffee"}'), qr/^400 no .*"request_malformed"/, "$name: a body is malformed");
	like($self->answer_to(key('new'), body => ''), qr/^400 no .*"request_malformed"/, "$name: a body is empty");
	like($self->answer_to(key('new'), body => '[' x 1001 . ']' x 1001), qr/^400 no .*"request_malformed"/, "$name: a body is too deep");
	like($self->answer_to(key('new'), body => '"' . 'x' x 2**20 . '"'), qr/^413 /, "$name: a body is too large");

	# The same SQLSTATE as for a malformed key.
	$node->value(q{ALTER TABLE orders ADD CONSTRAINT misspelt CHECK (outbox_emit('shop orders', 'k', 'e', '{}') IS NULL) NOT VALID}, 'shop');
	like($self->answer_to(key('new')), qr/^500 /, "$name: an invalid topic is not blamed on the client");
	$node->value('ALTER TABLE orders DROP CONSTRAINT misspelt', 'shop');

	# A transaction that fails, for a mistake of ours and not of the client.
	$node->value('ALTER TABLE orders ADD CONSTRAINT closed CHECK (customer_id / 0 = 1) NOT VALID', 'shop');
	like($self->answer_to(key("$name fails")), qr/^500 /, "$name: a transaction fails");
	is($node->value($records, 'shop'), $before, "$name: none of these has left a record");
	orders($node, $count + 1, "$name: nor an order or an event");
	$node->value('ALTER TABLE orders DROP CONSTRAINT closed', 'shop');
	like($self->answer_to(key("$name fails")), qr/^201 no /, "$name: the retry does the work");

	$self->check_at_once($count + 2);
	return;
}

# Requests that come while the first is at work: a double click, and the retry of a client that
# has given up.
sub check_at_once
{
	my ($self, $count) = @_;
	my ($name, $node) = @$self{qw(name node)};
	my $session = $node->session('shop');

	$session->query('BEGIN; LOCK TABLE orders IN EXCLUSIVE MODE');
	my $click = $self->ask(key("$name double"));
	my $given_up = $self->ask(key("$name given up"));
	wait_until('both requests are at work',
		sub { my $seen = $node->value('SELECT count(*) FROM pg_locks WHERE NOT granted', 'shop'); return ($seen eq '2', $seen) });
	close $given_up;
	foreach my $case ('double', 'given up')
	{
		my ($busy, $later) = answer($self->ask(key("$name $case")));
		like($busy, qr/^409 no .*"operation_in_progress"/, "$name, $case: the second hears at once that the first is at work");
		like($later, qr/^retry-after: \d+/mi, "$name, $case: and when to ask again");
	}
	$session->query('COMMIT');
	$session->quit;
	my ($clicked) = answer($click);
	like($clicked, qr/^201 no /, "$name, double: the first is done");
	is($self->answer_to(key("$name double")), $clicked =~ s/no/yes/r, "$name, double: the second asks again, and gets the same answer");
	my $again = wait_until('the request that was given up is done',
		sub { my $seen = $self->answer_to(key("$name given up")); return ($seen !~ /^409/ && $seen, $seen) });
	like($again, qr/^201 yes /, "$name, given up: the retry gets the answer");
	orders($node, $count + 2, "$name: one order and one event for each key");
	return;
}

1;
