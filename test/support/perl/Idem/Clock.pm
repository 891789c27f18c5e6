# A clock for servers, which a test can put ahead while they run.
#
#	my $clock = Idem::Clock->new;
#	$clock->start($node);
#	$clock->set_ahead(3600);
#
# libfaketime would miss the background workers of PostgreSQL 15.

package Idem::Clock;

use strict;
use warnings FATAL => 'all';

use PostgreSQL::Test::Utils;

# The library puts the clock ahead by a second for each byte of a sparse file.  idem-kafka inherits it, but keeps the
# real time: librdkafka takes its deadlines from gettimeofday, so each of its timed waits would last that much longer.
sub new
{
	my ($class) = @_;
	my $folder = PostgreSQL::Test::Utils::tempdir();

	append_to_file("$folder/seconds", '');
	append_to_file("$folder/clock.c", <<"END");
#define _GNU_SOURCE
#include <errno.h>
#include <string.h>
#include <sys/stat.h>
#include <sys/time.h>
#include <time.h>

int
gettimeofday(struct timeval *now, void *zone)
{
	struct timespec real;
	struct stat seconds;

	if (clock_gettime(CLOCK_REALTIME, &real) != 0 || stat("$folder/seconds", &seconds) != 0)
		return -1;
	now->tv_sec = real.tv_sec;
	if (strcmp(program_invocation_short_name, "idem-kafka") != 0)
		now->tv_sec += seconds.st_size;
	now->tv_usec = real.tv_nsec / 1000;
	return 0;
}
END
	system_or_bail('cc', '-shared', '-fPIC', '-o', "$folder/clock.so", "$folder/clock.c");
	return bless { folder => $folder }, $class;
}

sub set_ahead
{
	my ($self, $seconds) = @_;

	truncate "$self->{folder}/seconds", $seconds or die "could not set the clock: $!";
	return;
}

# Starts a server that reads this clock, after setting it if a number of seconds is given.
sub start
{
	my ($self, $node, $seconds) = @_;
	local $ENV{LD_PRELOAD} = join ' ', "$self->{folder}/clock.so", $ENV{LD_PRELOAD} // ();

	$self->set_ahead($seconds) if defined $seconds;
	$node->start;
	return;
}

1;
