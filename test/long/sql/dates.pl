#!/usr/bin/perl
# No test depends on the date: those that use days run under libfaketime.  A day's number is that
# of its leaf, the days since 1970 modulo 64.
#
# Regression files run under each number, across midnight UTC, and on odd days of the calendar.  A TAP
# file takes too long for that: it begins just before the midnight of the day that is hardest for it.
#
#	IDEM_DATES=PATTERN	only the cases whose names match, such as 'regress: day 12,'
#	IDEM_ALL_DAYS=1		TAP files under each number as well, which takes hours
#
# needs: kafka relay pgbouncer psycopg faketime slow
# forms: extension:long

use strict;
use warnings FATAL => 'all';

use Carp qw(croak);
use Cwd qw(abs_path);
use IPC::Run ();
use POSIX qw(strftime);
use PostgreSQL::Test::Utils;
use Test::More;
use Time::Local qw(timegm_modern);

use Idem::Cluster;

my $DAY = 86_400;
my $LEAVES = 64;

my @with_leaves = qw(inbox large_sweep outbox sweep);
# These only name a leaf, in statements that are refused.
my %naming_leaf = (0 => 'hostile', 1 => 'hostile', 7 => 'grants');
my @with_calendar = qw(also_accept cloudevents large_sweep outbox record record_many record_owner
  record_stale record_sweep sweep uuid7 verbs);

# The number of a leaf that the file names, or one at which what it adds or subtracts wraps around.
my %hardest_day = (
	'005_extension' => 0,
	'006_dump' => 3,
	'013_edges' => 10,
	'032_selection' => 33,
	'040_marks' => 0,
	'054_by_hand' => 32,
	'055_hostile' => 10,
	'057_update' => 7,
	'062_pause' => 0,
	'063_sweep' => 5,
	'065_metrics' => 0,
	'dba' => 5,
	'plain_records' => 10,
	'plain_events' => 0,
	'standalone' => 62);

# pg_regress has the time zone of California.
my %odd_days = (
	'before clocks are put forward' => timegm_modern(0, 30, 9, 14, 2, 2027),
	'after clocks are put forward' => timegm_modern(0, 30, 10, 14, 2, 2027),
	'after clocks are put back' => timegm_modern(0, 30, 9, 7, 10, 2027),
	'a leap day after 2038' => timegm_modern(0, 0, 12, 29, 1, 2040));

my $folder = PostgreSQL::Test::Utils::tempdir;
my ($libfaketime) = glob '/usr/lib*/{*/,}faketime/libfaketimeMT.so.1';
BAIL_OUT('libfaketime is not installed') unless $libfaketime;
my $preload = build_waits() . " $libfaketime";

symlink abs_path('expected'), "$folder/expected" or croak "$folder/expected: $!";
my $node = Idem::Cluster->start_new('main', preload => 0, extension => 0, conf => "fsync = off\n");
$node->stop;

foreach my $number (0 .. $LEAVES - 1)
{
	my $hour = $number % 24;

	regress("day $number, hour $hour", start_of_day($number) + $hour * 3600, $naming_leaf{$number} // (), @with_leaves);
}
foreach my $file ('hostile', @with_leaves)
{
	regress("$file, $_ s before midnight", start_of_day(0) - $_, $file) foreach 1, 2;
}
regress($_, $odd_days{$_}, @with_calendar) foreach sort keys %odd_days;

foreach my $file (sort keys %hardest_day)
{
	tap("$file before day $_", start_of_day($_) - 3, $file) foreach $ENV{IDEM_ALL_DAYS} ? 0 .. $LEAVES - 1 : $hardest_day{$file};
}
tap('063_sweep before the usual time of the daily sweep', start_of_day(63) + 3 * 3600 - 5, '063_sweep');

done_testing;

# The last day of that number that is over: brokers have the real time, and refuse records of the future.
sub start_of_day
{
	my ($number) = @_;
	my $yesterday = int(time / $DAY) - 1;

	return ($yesterday - ($yesterday - $number) % $LEAVES) * $DAY;
}

sub is_chosen
{
	my ($name) = @_;

	return !$ENV{IDEM_DATES} || $name =~ /$ENV{IDEM_DATES}/;
}

# The environment of programs whose clock shows that time now, and goes on.
sub clock_at
{
	my ($time) = @_;

	return (%ENV, LD_PRELOAD => $preload, FAKETIME => sprintf('%+d', $time - time), FAKETIME_DONT_FAKE_MONOTONIC => 1,
		FAKETIME_FORCE_MONOTONIC_FIX => 0, NO_FAKE_STAT => 1);
}

sub regress
{
	my ($name, $time, @files) = @_;

	return unless is_chosen("regress: $name");
	{
		local %ENV = clock_at($time);
		$node->start;
	}
	my $off = $node->safe_psql('postgres', "SELECT max(abs(extract(epoch FROM backend_start) - $time)) FROM pg_stat_activity");
	croak "a process of the server is $off s off the time that it was given" if $off > 600;

	my $passed = passes("regress: $name", $time, $ENV{PG_REGRESS}, '--bindir=', '--host=' . $node->host, '--port=' . $node->port,
		'--dbname=contrib_regression', '--inputdir=test', "--outputdir=$folder", '--encoding=UTF8', '--no-locale', @files);
	diag(slurp_file("$folder/regression.diffs")) if !$passed && -e "$folder/regression.diffs";
	$node->stop;
	return;
}

# Runs the usual form of a file.  Its servers and logs are apart from those of its other runs.
sub tap
{
	my ($name, $time, $file) = @_;

	return unless is_chosen("tap: $name");
	my $own = PostgreSQL::Test::Utils::tempdir($file);
	local %ENV = (clock_at($time), TESTDIR => $own, TESTDATADIR => $own, TESTLOGDIR => "$own/log");
	delete $ENV{IDEM_LONG};
	passes("tap: $name", $time, $^X, (map { "-I$_" } @INC), glob "test/{t,long}/*/$file.pl") or diag("its logs are in $own");
	return;
}

sub passes
{
	my ($name, $time, @command) = @_;
	my $output = '';
	my $passed = IPC::Run::run(\@command, '<', \undef, '>&', \$output, IPC::Run::timeout(1800));

	ok($passed, $name . strftime(' (%F %T UTC)', gmtime $time)) or diag($output =~ s/^ok .*\n//gmr);
	return $passed;
}

# Gives the path of a library with the ways to wait that libfaketime gets wrong.
sub build_waits
{
	my $library = "$folder/waits.so";
	my $source = <<'END';
#define _GNU_SOURCE
#include <dlfcn.h>
#include <stdlib.h>
#include <sys/epoll.h>
#include <sys/select.h>
#include <threads.h>

static void *libc;

#define REAL(function) ((__typeof__(function) *) dlsym(libc, #function))

__attribute__((constructor)) static void
open_libc(void)
{
	libc = dlopen("libc.so.6", RTLD_LAZY);
}

/*
 * A signal handler that interrupts libfaketime's select or epoll_wait has the real time, and what it
 * forks keeps that.  PostgreSQL 15 starts its workers so.
 */
int
select(int count, fd_set *read, fd_set *write, fd_set *except, struct timeval *timeout)
{
	return REAL(select)(count, read, write, except, timeout);
}

int
epoll_wait(int set, struct epoll_event *events, int count, int timeout)
{
	return REAL(epoll_wait)(set, events, count, timeout);
}

/* libfaketime leaves this out, and librdkafka would spin on deadlines of the past. */
int
cnd_timedwait(cnd_t *condition, mtx_t *mutex, const struct timespec *faked)
{
	struct timespec real = *faked;

	real.tv_sec -= atol(getenv("FAKETIME"));
	return REAL(cnd_timedwait)(condition, mutex, &real);
}
END

	IPC::Run::run([ qw(cc -Wall -Werror -shared -fPIC -x c -o), $library, '-' ], '<', \$source) or croak "could not build $library";
	return $library;
}
