# The Kafka program is isolated from the server, and ends with its worker.  If it is missing, is of another version
# or sends garbage, events wait and the status says why.  The same goes for a worker of another version.
#
# The paths of conda-forge's server are too long for the status to show an error after them.
#
# needs: kafka system_server
# forms: extension
# release: plain

use strict;
use warnings FATAL => 'all';

use POSIX ();
use PostgreSQL::Test::Utils;
use Socket;
use Test::More;

use Idem::Cluster;
use Idem::Events;
use Idem::Kafka;
use Idem::Process;
use Idem::Wait;

# An installation of this test's own, in which it can replace the program.
my $root = PostgreSQL::Test::Utils::tempdir;
my ($bin, $lib, $share) = split /\n/, (run_command([qw(pg_config --bindir --pkglibdir --sharedir)]))[0];
system_or_bail(qw(cp -RP --parents), $bin, $lib, $root);
# Other tests add and remove scripts in this folder meanwhile, so it is not copied.
system_or_bail(qw(mkdir -p), "$root$share" =~ s{/[^/]+$}{}r);
symlink $share, "$root$share" or BAIL_OUT("symlink: $!");
local $ENV{PATH} = "$root$bin:$ENV{PATH}";
my $installed = "$root$lib/idem-kafka";
system_or_bail('cp', $ENV{IDEM_RELAY}, $ENV{IDEM_RELAY} =~ s/relay$/kafka/r, "$root$lib") if $ENV{IDEM_PLAIN};
local $ENV{IDEM_RELAY} = "$root$lib/idem-relay";

my $kafka = Idem::Kafka->new;
$kafka->create_topic('t', 1);
append_to_file("$root/kafka.conf", "security.protocol = plaintext\nsasl.password = open-sesame\n");
chmod 0600, "$root/kafka.conf";
my $node = Idem::Cluster->start_new('main', kafka => $kafka, conf => "idem.kafka_config_file = '$root/kafka.conf'\n");
$node->emit('t', key => 'k', payload => 0);
$node->wait_published;

# ---- isolation ----

my $worker = $node->relay_process;
my ($program) = children_of($worker);
my (undef, $protocol) = split /\0/, slurp_file("/proc/$program/cmdline");

sub mapped
{
	my ($pattern) = @_;

	return [ grep { slurp_file("/proc/$_/maps") =~ $pattern } $worker, $program ];
}

like(slurp_file("/proc/$worker/status"), qr/^Threads:\s+1$/m, 'the worker has one thread');
is_deeply(mapped(qr/librdkafka/), [$program], 'only the program has librdkafka');
# A build for ./test/run --coverage shares its counters.
is_deeply(mapped(qr/ rw-s (?!.*[.]counters$)/m), $node->{plain} ? [] : [$worker],
	'only a background worker has shared memory');
ok(index(slurp_file("/proc/$program/$_"), 'open-sesame') < 0, "no password in the program's $_") foreach qw(cmdline environ);
is_deeply([ grep { m{/pgdata/} } map { readlink($_) // () } glob "/proc/$program/fd/*" ], [], 'it has no data file open');

# ---- its end ----

kill 'STOP', $program;
$node->{plain} ? kill 'TERM', $worker : $node->value("SELECT pg_terminate_backend($worker)");
wait_until('the worker ends', sub { return !kill 0, $worker });
ok(!-e "/proc/$program", 'an ending worker kills and reaps its program');

# Starts the program as a relay of that version would, and calls $end after the greeting.  Returns the wait status.
sub status_after
{
	my ($version, $end) = @_;

	socketpair my $ours, my $theirs, AF_UNIX, SOCK_STREAM, 0 or BAIL_OUT("socketpair: $!");
	my $pid = fork // BAIL_OUT("fork: $!");
	if ($pid == 0)
	{
		POSIX::dup2(fileno $theirs, 0);
		exec $installed, $version or POSIX::_exit(127);
	}
	close $theirs;
	sysread $ours, my $greeting, 1000;
	$end->($ours, $pid);
	wait_until('the program ends', sub { return waitpid $pid, POSIX::WNOHANG });
	return $?;
}

is(status_after($protocol, sub { close shift }), 0, 'it exits with 0 at the end of its input');
is(status_after($protocol, sub { syswrite $_[0], 'abc'; shutdown $_[0], 1 }), 0, 'also in the middle of a request');
is(status_after($protocol, sub { kill 'TERM', pop }), 0, 'after SIGTERM');
is(status_after('0.0.0/0', sub { }), 0, 'and for a relay of another version');

# ---- programs that do not work ----

sub greeting
{
	my ($version) = @_;
	my $body = pack 'Z* Z* l', $version, '2.0.2', 0;

	return pack('l l', length $body, 0) . $body;
}

foreach my $case (
	[ 'missing', undef, 'misconfigured', qr/could not be started.*idem-kafka/, qr/Install idem again/ ],
	[ 'another version', greeting('0.0.0/0'), 'misconfigured', qr/of another version/, $node->{plain} ? qr/Restart idem-relay/ : qr/Restart the server/ ],
	[ 'garbage', greeting($protocol) . 'garbage' x 10, 'retrying', qr/malformed message/, qr/starts another one/ ])
{
	my ($name, $output, $state, $error, $hint) = @$case;

	$node->emit('t', key => 'k', payload => 1);
	$node->wait_published;
	$worker = $node->relay_status->{pid};
	rename $installed, "$installed.real" or BAIL_OUT("rename: $!");
	if (defined $output)
	{
		append_to_file("$root/$name", $output);
		append_to_file($installed, "#!/bin/sh\ncat '$root/$name' >&0\nexec cat >/dev/null\n");
		chmod 0700, $installed;
	}
	kill 'KILL', children_of($node->relay_process);
	$node->emit('t', key => 'k', payload => 2);
	my $status = wait_until("$name: the status says so",
		sub { my $seen = $node->relay_status; return ($seen->{state} eq $state && $seen->{last_error} =~ $error && $seen, $seen) });
	like($status->{hint}, $hint, "$name: the hint says what to do");
	is($node->try(q{SELECT idem_health('0')})->{sqlstate}, 'ID007', "$name: idem_health fails");
	rename "$installed.real", $installed or BAIL_OUT("rename: $!");
	$node->wait_published;
	is($node->wait_state('running')->{pid}, $worker, "$name: the same worker goes on with the real program");
}
delivered_ok(compare($node, $kafka, 't'), 'in the end', rows => 7, published => 7);

# ---- a worker of another version ----

# After an upgrade of the files, a new worker finds shared memory of an older layout.  This library makes it look so.
if (!$node->{plain})
{
	my ($headers) = run_command([ $ENV{PG_CONFIG}, '--includedir-server' ]);

	append_to_file("$root/older.c", <<'END');
#include "postgres.h"
#include "fmgr.h"
#include "common/idem_shared.h"
PG_MODULE_MAGIC;
void _PG_init(void) { (*(IdemShared **) find_rendezvous_variable(IDEM_SHARED_RENDEZVOUS))->layout--; }
END
	system_or_bail(qw(cc -shared -fPIC -D_GNU_SOURCE -Isrc), "-I$headers", '-o', "$root/older.so", "$root/older.c");
	$node->value("LOAD '$root/older.so'");
	$node->value("SELECT pg_terminate_backend($worker)");
	wait_until('the old worker ends', sub { return !kill 0, $worker });
	$node->emit('t', key => 'k', payload => 3);
	$node->wait_for_log(qr/the server has loaded another version of idem/);
	like($node->wait_state('starting')->{hint}, qr/Restart the server if idem's files were upgraded/,
		'the hint names the upgrade');
	is($node->value('SELECT count(*) FROM idem.outbox WHERE published_at IS NULL'), 1, 'the event waits');
	$node->restart;
	$node->wait_published;
	delivered_ok(compare($node, $kafka, 't'), 'after the restart', rows => 8, published => 8);
}

$node->stop;
done_testing;
