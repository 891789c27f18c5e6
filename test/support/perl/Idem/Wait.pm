# Waiting for something to become true: the only place of the tests that pauses.

package Idem::Wait;

use strict;
use warnings FATAL => 'all';

use Carp qw(croak);
use Exporter qw(import);
use List::Util qw(max min);
use Test::Builder;
use Time::HiRes qw(clock_gettime CLOCK_MONOTONIC);

our @EXPORT = qw(wait_until seconds_of in_time_ok);

# Generous, because it only costs time when a test fails.
our $deadline = 120;

# So many deadlines may pass while there is something new to see.
use constant DEADLINES => 10;

# Seconds between two looks.  Each costs processor time, which others need: so it looks
# less often at what takes long.
use constant { SHORTEST => 0.02, LONGEST => 0.5 };

# wait_until($name, $check, deadline => seconds)
#
# Calls $check until it returns true, and gives that value back.  $check may
# return (true or false, what it saw); when that has not changed for as long as the
# deadline, this dies with the name and with what was seen last.
sub wait_until
{
	my ($name, $check, %options) = @_;
	my $limit = $options{deadline} // $deadline;
	my $start = clock_gettime(CLOCK_MONOTONIC);
	my ($changed, $last) = (0, '');

	while (1)
	{
		my ($done, @seen) = $check->();
		return $done if $done;

		my $elapsed = clock_gettime(CLOCK_MONOTONIC) - $start;
		my $shown = _show(@seen ? $seen[0] : $done);
		($changed, $last) = ($elapsed, $shown) if $shown ne $last;
		croak sprintf("waited %.1f s in vain: %s; last seen: %s", $elapsed, $name, $shown)
		  if $elapsed - $changed > $limit || $elapsed > DEADLINES * $limit;
		select(undef, undef, undef, max(SHORTEST, min(LONGEST, $elapsed / 5)));
	}
}

# Runs $code and gives how many seconds it took.
sub seconds_of
{
	my ($code) = @_;
	my $start = clock_gettime(CLOCK_MONOTONIC);

	$code->();
	return clock_gettime(CLOCK_MONOTONIC) - $start;
}

# Something that has nothing to wait for took less than $limit seconds.  Only the long form
# (IDEM_LONG) holds it to that, since it has the machine for itself; otherwise this is a skip.
sub in_time_ok
{
	my ($seconds, $limit, $name) = @_;
	my $test = Test::Builder->new;

	return $ENV{IDEM_LONG} ? $test->cmp_ok($seconds, '<', $limit, $name) : $test->skip("timed only in the long form: $name");
}

sub _show
{
	my ($seen) = @_;

	return 'undef' unless defined $seen;
	return $seen unless ref $seen eq 'HASH';
	return join ', ', map { "$_=" . ($seen->{$_} // 'NULL') } sort keys %$seen;
}

1;
