# The messages of librdkafka from which the relay concludes that Kafka has closed a connection at once.  Which of them a
# real broker causes depends on timing, so request_limit meets only one in a run.

use strict;
use warnings FATAL => 'all';

use PostgreSQL::Test::Utils;
use Test::More;

my $program = PostgreSQL::Test::Utils::tempdir() . '/closed';

# The linker drops the other functions of causes.c, which need the rest of the relay.
system_or_bail('cc', qw(-Wall -Wextra -Werror -ffunction-sections -Ibgworker), '-Wl,--gc-sections',
	'-o', $program, 'test/support/programs/closed.c', 'bgworker/kafka/client/causes.c');

my $broken_pipe = 'Send failed: error:80000020:system library::Broken pipe: tls_retry_write_records failure';
my @cases = (
	[ 'Disconnected (after 3ms in state UP)', 'yes', 'a disconnection while the client waits for the answer' ],
	[ "$broken_pipe (after 2ms in state UP)", 'yes', 'a failed send while it still writes the request' ],
	[ "$broken_pipe (after 60000ms in state UP)", 'no', 'a failed send on an old connection' ],
	[ "$broken_pipe (after 2ms in state AUTH_REQ)", 'no', 'a failed send during the login' ],
	[ '1 request(s) timed out: disconnect (after 1500ms in state UP)', 'no', 'a connection that the client closed' ]);

foreach my $case (@cases)
{
	my ($message, $expected, $name) = @$case;

	command_like([ $program, "sasl_ssl://localhost:9093/1: $message" ], qr/\A$expected$/, $name);
}

done_testing;
