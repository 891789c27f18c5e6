# The server's clock steps back by an hour, so that of idem-relay is ahead.  A relay still starts, and "stalled" is
# right.  The hint for a refused timestamp names the clocks.
#
# needs: kafka
# forms: extension plain

use strict;
use warnings FATAL => 'all';

use PostgreSQL::Test::Utils;
use Test::More;

use Idem::Cluster;
use Idem::Kafka;
use Idem::Wait;

my $folder = PostgreSQL::Test::Utils::tempdir();
append_to_file("$folder/clock.c", <<"END");
#define _GNU_SOURCE
#include <errno.h>
#include <stdlib.h>
#include <string.h>
#include <sys/syscall.h>
#include <sys/time.h>
#include <time.h>
#include <unistd.h>

int
clock_gettime(clockid_t clock, struct timespec *now)
{
	int			result = syscall(SYS_clock_gettime, clock, now);
	int			error = errno;

	if (clock == CLOCK_REALTIME && access("$folder/stepped", F_OK) == 0)
		now->tv_sec -= 3600;
	errno = error;
	return result;
}

int
gettimeofday(struct timeval *now, void *zone)
{
	struct timespec exact;

	clock_gettime(CLOCK_REALTIME, &exact);
	TIMESPEC_TO_TIMEVAL(now, &exact);
	return 0;
}

/* idem-kafka keeps the true clock, since librdkafka gives the kernel deadlines. */
__attribute__((constructor)) static void
spare_children(void)
{
	if (strcmp(program_invocation_short_name, "postgres") == 0)
		unsetenv("LD_PRELOAD");
}
END
system_or_bail(qw(cc -shared -fPIC -o), "$folder/clock.so", "$folder/clock.c");

my $kafka = Idem::Kafka->new;
$kafka->create_topic('t', 1);
$kafka->create_topic('strict', 1, 'message.timestamp.before.max.ms' => 60_000);
my $node = Idem::Cluster->start_new('main', kafka => $kafka);
$node->stop;
{
	local $ENV{LD_PRELOAD} = "$folder/clock.so";
	$node->start;
}

$node->value(q{INSERT INTO idem.outbox (topic, partition_key, created_at)
	VALUES ('strict', 'k', now() - interval '2 min')});
wait_until('the status names the clocks', sub {
	my $hint = $node->relay_status->{hint};
	return (scalar $hint =~ /Check the clocks/, $hint);
});
like(slurp_file($node->logfile), qr/is parked\n.*Invalid timestamp.*\n.*HINT: .*Check the clocks/, 'as does the log');
$kafka->configure_topic('strict', 'message.timestamp.before.max.ms' => 86_400_000);
$node->value(q{SELECT idem_requeue(topic => 'strict')});
$node->wait_published;
is($node->value('SELECT count(published_at) FROM idem.outbox'), 1, 'after the repair, a requeue publishes the event');

my $relay = $node->relay_status->{pid};
append_to_file("$folder/stepped", '');
is($node->value('SELECT now() < created_at FROM idem.outbox'), 't', 'the clock has stepped back');
$node->value("SELECT pg_terminate_backend($relay)");
ok($node->wait_new_worker($relay), 'another relay starts');

$node->emit('t');
$node->wait_published;
$node->emit('missing');
is($node->value_at_rest(q{SELECT last_published_at < now(), stalled > '0' FROM idem.relay_status}), 't|t',
	"the status has the server's times");
is($node->try(q{SELECT idem_health('0 s')})->{sqlstate}, 'ID007', 'so the health check notices a stall');

done_testing();
