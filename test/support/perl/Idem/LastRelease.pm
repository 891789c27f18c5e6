# Compares today's names and results with those that the last release has recorded in test/releases/last.
#
#	keeps_ok('java', 'the Java package', 'test/releases/java-names', $classes);
#
# A fact is a line, with the indented lines below it.  Each recorded fact must still hold, unless the file "breaks"
# says that the changelog announces its end.

package Idem::LastRelease;

use strict;
use warnings FATAL => 'all';

use Carp qw(croak);
use Exporter qw(import);
use IPC::Run ();
use List::Util qw(any);
use PostgreSQL::Test::Utils;
use Test::More;

our @EXPORT_OK = qw(keeps_ok keeps_plain_ok keeps_before_update_ok);

my $folder = 'test/releases/last';

# A command prints the facts of a recorded file, except exactly those that are intended to break.
sub keeps_ok
{
	my ($file, $what, @command) = @_;

	return _compare({ _facts(slurp_file("$folder/$file")) }, $file, $what, @command);
}

# The same for the calls on the plain SQL install, a few of which have results of their own.
sub keeps_plain_ok
{
	my ($what, @command) = @_;

	return _compare({ map { _facts(slurp_file("$folder/$_")) } qw(calls plain-calls) }, 'calls', $what, @command);
}

# The same for the calls on the last release's SQL with today's library.  A break that comes with the update does not
# show yet.
sub keeps_before_update_ok
{
	my ($what, @command) = @_;

	_changed({ _facts(slurp_file("$folder/calls")) }, 'calls', $what, @command);
	return;
}

sub _compare
{
	my ($recorded, $file, $what, @command) = @_;
	my @changed = _changed($recorded, $file, $what, @command);

	foreach my $break (_breaks($file))
	{
		ok((any { $_ =~ $break->{pattern} } @changed), "$what: $break->{pattern} matches a break");
		like(_checklist(), qr/\Q$break->{quote}\E/, "$what: the upgrade checklist announces it");
	}
	return;
}

# The facts that have changed.  Each must be intended to break.
sub _changed
{
	my ($recorded, $file, $what, @command) = @_;

	croak "$folder/$file has no facts" unless %$recorded;
	IPC::Run::run(\@command, '>', \my $printed) or croak "@command failed";
	my %today = _facts($printed);
	my @changed = grep { !exists $today{$_} || $today{$_} ne $recorded->{$_} } sort keys %$recorded;
	my @breaks = _breaks($file);
	my @unintended = grep { my $fact = $_; !any { $fact =~ $_->{pattern} } @breaks } @changed;

	is(scalar @unintended, 0, "$what: what the last release has recorded still holds")
	  or diag map { "$_\n$recorded->{$_}" . (exists $today{$_} ? "is now\n$today{$_}" : "is gone\n") } @unintended;
	return @changed;
}

# first line => the indented lines below it
sub _facts
{
	my ($text) = @_;

	return $text =~ /^([^#\t\n].*)\n((?:\t.*\n)*)/mg;
}

sub _breaks
{
	my ($file) = @_;
	my @breaks;

	foreach my $line (grep { !/^#/ } split /\n/, slurp_file("$folder/breaks"))
	{
		my ($name, $pattern, $quote) = $line =~ /^([^\t]+)\t([^\t]+)\t([^\t]+)$/;

		croak "$folder/breaks has a malformed line: $line" unless defined $name && -f "$folder/$name";
		push @breaks, { pattern => qr/$pattern/, quote => $quote } if $name eq $file;
	}
	return @breaks;
}

# That of the newest version, as one line.
sub _checklist
{
	my ($newest) = slurp_file('CHANGELOG.md') =~ /^## (.*?)^## /ms;
	my ($checklist) = $newest =~ /^### Upgrade checklist\n(.*?)(?:^### |\z)/ms;

	return ($checklist // '') =~ s/\s+/ /gr;
}

1;
