# Follows docs/tutorial.md from top to bottom, in an unbuilt copy of the source.  The harness supplies no server,
# broker, role or table.  Only "sudo apt-get install" is a stand-in, which checks that the packages are there.
#
# With IDEM_TOOLS_IN_PATH, it leaves out "Install the tools".

package Idem::Tutorial;

use strict;
use warnings FATAL => 'all';

use Exporter 'import';
use File::Basename qw(dirname);
use File::Temp qw(tempdir);
use Test::More;

use Idem::Wait;

our @EXPORT_OK = qw(follow_tutorial);

my $page = do { local (@ARGV, $/) = 'docs/tutorial.md'; <> };

# Its argument is a function that runs commands in one session of "bash -e", and returns what they print.
sub follow_tutorial
{
	my ($shell) = @_;
	my $pending = q{psql -Atc 'SELECT count(*) FROM idem.outbox WHERE published_at IS NULL'};
	my ($heading, $file, $printed, $relay_runs, %printed_ids, %page_ids);

	unlike($page =~ s/^```.*?^```$//msgr, qr/^    /m, 'no command stands outside of the listings');
	$shell->(_setup());
	while ($page =~ /^## ([^\n]+)|^Save this as `([^`]+)`|^```(\w*)\n(.*?)^```$/msg)
	{
		my ($language, $block) = ($3, $4);

		($heading, $file) = ($1 // $heading, $2 // $file);
		next unless defined $language;
		next if $heading eq 'Install the tools' && ($ENV{IDEM_TOOLS_IN_PATH} || $block !~ /^sudo apt-get /);
		if ($language eq 'sh')
		{
			# A reader is slower than the relay.
			wait_until('the events are published', sub { $shell->($pending) eq "0\n" }) if $relay_runs;
			$printed = $shell->($block);
			$relay_runs ||= $block =~ /^RELAY_PID=/m;
			pass("$heading: " . ($block =~ s/\n.*//sr));
		}
		elsif ($language eq 'python')
		{
			$shell->("cat >$file <<'PYTHON'\n${block}PYTHON");
		}
		else
		{
			is($language, 'text', "$heading: the listing is output");
			is(_numbered($printed, \%printed_ids), _numbered($block, \%page_ids), "$heading: as it is printed");
		}
	}
	return ok(scalar(keys %printed_ids), 'output was compared');
}

sub _setup
{
	my $folder = tempdir(CLEANUP => 1);
	my ($cleanup) = $page =~ /^## Clean up\n\n```sh\n(.*?)^```$/ms or BAIL_OUT('the tutorial does not clean up');
	# PostgreSQL as it is installed, not the staged one.  Unoptimized code compiles faster.
	my $path = $ENV{IDEM_TOOLS_IN_PATH} ? $ENV{PATH} : dirname($ENV{PG_CONFIG}) . ':/usr/bin:/bin';

	return <<"EOF_SHELL";
export PATH='$path' MAKEFLAGS=CFLAGS=-O0
mkdir '$folder/idem'
(. tools/lib.sh; copy_source '$folder/idem')
cd '$folder/idem'
sudo() {
	[ "\$1 \$2" = 'apt-get install' ]
	for package in "\${\@:3}"; do
		[ "\$package" = postgresql ] || [ "\$(dpkg-query -W -f '\${db:Status-Status}' "\$package")" = installed ]
	done
}
clean_up() {
$cleanup}
trap 'set +e; [ -z "\${PGHOST:-}" ] || clean_up' EXIT
unset PGHOST
EOF_SHELL
}

# Numbers the UUIDs in the order of their first appearance, so that equal ones stay equal.
sub _numbered
{
	my ($text, $seen) = @_;

	return $text =~ s{([0-9a-f]{8}(?:-[0-9a-f]{4}){3}-[0-9a-f]{12})}{'id' . ($seen->{$1} ||= keys %$seen)}ger;
}

1;
