# The lab of examples/showcase/lab: each failure does its harm, its guard keeps it from that,
# and the page is told what the tables and the topic hold.
#
# needs: kafka psycopg
# forms: extension:long

use strict;
use warnings FATAL => 'all';

use IO::Socket::INET ();
use IPC::Run ();
use Test::More;

use Idem::Consumer;
use Idem::Lab;
use Idem::Wait;

my $lab = Idem::Lab->new;
my @all = qw(reply shop acknowledgement wallet);

# What fails and what guards; then, of 20 customers, how many orders and cashbacks there are,
# how many records and events, and how many customers without money and with too much.
my @runs = (
	[ [], [], '20 20, 20 20, 0 0' ],
	[ ['reply'], [], '21 21, 21 21, 0 1' ],
	[ ['reply'], ['inbox'], '21 21, 21 21, 0 1' ],
	[ ['reply'], ['key'], '20 20, 20 20, 0 0' ],
	[ ['shop'], ['key', 'inbox'], '20 19, 19 19, 1 0' ],
	[ ['shop'], ['outbox'], '20 20, 20 20, 0 0' ],
	[ ['acknowledgement'], [], '20 21, 21 20, 0 1' ],
	[ ['acknowledgement'], ['producer'], '20 20, 20 20, 0 0' ],
	[ ['acknowledgement'], ['inbox'], '20 20, 21 20, 0 0' ],
	[ ['wallet'], [], '20 21, 20 20, 0 1' ],
	[ ['wallet'], ['cause'], '20 20, 20 20, 0 0' ],
	[ ['rewind'], [], '20 40, 20 20, 0 20' ],
	[ [ @all, 'rewind' ], [ 'key', 'outbox', 'inbox' ], '20 20, 20 20, 0 0' ]);

# Killed machines take long to come back.
push @runs, map { [ $_, [ 'key', 'outbox', 'inbox', 'cause' ], qr/^20 20, \d+ 20, 0 0$/ ] } [ 'server', 'relay' ], ['relay'], ['broker']
  if $ENV{IDEM_LONG};

foreach (@runs)
{
	my ($failures, $guards, $expected) = @$_;
	my $name = sprintf '%s fails, %s guards', map { join(' and ', @$_) || 'nothing' } $failures, $guards;
	my $run = $lab->run(failures => $failures, guards => $guards);

	my $told = sprintf '%d %d, %d %d, %d %d', @$run{qw(orders cashbacks records events)},
	  scalar(grep { $_ < 50 } @{ $run->{rupees} }), scalar(grep { $_ > 50 } @{ $run->{rupees} });
	ref $expected ? like($told, $expected, $name) : is($told, $expected, $name);

	my $its_own = "customer LIKE '%-$run->{run}'";
	my @records = grep { $_->{key} =~ /-$run->{run}$/ } read_topic($lab, 'shop.orders');
	my %events = map { $_ => 1 } event_ids(@records);
	is( $told,
		sprintf('%d %d, %d %d, %d %d',
			$lab->value('shop', "SELECT count(*) FROM orders WHERE $its_own"),
			$lab->value('wallet', "SELECT sum(rupees) / 50 FROM wallet WHERE $its_own"),
			scalar(@records), scalar(keys %events),
			$lab->value('wallet', "SELECT count(*) FROM wallet WHERE rupees < 50 AND $its_own"),
			$lab->value('wallet', "SELECT count(*) FROM wallet WHERE rupees > 50 AND $its_own")),
		'... and so say the tables and the topic');
}

# Other pages in the same browser may not ask.
my $socket = IO::Socket::INET->new($lab->address =~ s{http://}{}r);
print $socket "GET /code HTTP/1.0\r\nHost: evil.example\r\n\r\n";
like(<$socket>, qr/ 403 /, 'a page that has given its own name to this address is refused');
is($lab->request('POST', '/runs', headers => { Origin => 'http://evil.example' }, content => '{}')->{status}, 403, 'a page of another origin is refused');
is($lab->request('POST', '/runs', content => '{"failures": ["fire"]}')->{status}, 400, 'an unknown failure is refused');
is($lab->request('GET', '/../run.py')->{status}, 404, 'no other file is served');

# Ctrl-C in the middle of a run, which waits for Kafka.
my $run = IPC::Run::start([ $^X, '-MHTTP::Tiny', '-e', 'HTTP::Tiny->new->post(shift, { content => q({"failures": ["broker"]}) })', $lab->address . '/runs' ]);
my $its_own = sprintf "customer LIKE '%%-%d'", @runs + 1;
wait_until('the wallet to pay', sub { $lab->value('wallet', "SELECT count(*) FROM wallet WHERE rupees > 0 AND $its_own") });
is($lab->stop, 0, 'it ends when it is told to');
wait_until('all its processes to end',
	sub { my $open = `find /proc/[0-9]*/cwd /proc/[0-9]*/fd -maxdepth 1 -lname '${\ $lab->folder}*' 2>/dev/null`; ($open eq '', $open) });
$run->finish;

done_testing;
