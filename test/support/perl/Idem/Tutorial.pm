# Follows docs/tutorial.md from top to bottom, in an unbuilt copy of the source.  The runner supplies no cluster,
# broker, role or table, only a staged PostgreSQL without idem, into which "make install" goes.  "sudo" is a stand-in
# that gives no privileges, and for "apt-get install" only checks that the packages are there.
#
# With IDEM_PLAIN, it makes the changes of "With the plain SQL install".  With IDEM_TOOLS_IN_PATH, it leaves out
# "Install the tools".

package Idem::Tutorial;

use strict;
use warnings FATAL => 'all';

use Exporter 'import';
use File::Temp qw(tempdir);
use Test::More;

use Idem::Wait;

our @EXPORT_OK = qw(follow_tutorial);

# Its argument is a function that runs commands in one session of "bash -e", and returns what they print.
sub follow_tutorial
{
	my ($shell) = @_;
	my $text = do { local (@ARGV, $/) = 'docs/tutorial.md'; <> };
	my ($page, $plain_section) = split /^## With the plain SQL install$/m, $text;
	my $pending = q{psql -Atc 'SELECT count(*) FROM idem.outbox WHERE published_at IS NULL'};
	my ($heading, $file, $printed, $relay_runs, %printed_ids, %page_ids);

	unlike($text =~ s/^```.*?^```$//msgr, qr/^    /m, 'no command stands outside of the listings');
	$page = _with_plain_steps($page, $plain_section) if $ENV{IDEM_PLAIN};
	$shell->(_setup($page));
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
			$relay_runs ||= $block =~ /CREATE EXTENSION|^RELAY_PID=/m;
			pass("$heading: " . ($block =~ s/\n.*//sr));
		}
		elsif ($language eq 'python' || $language eq 'sql')
		{
			$shell->("cat >$file <<'LISTING'\n${block}LISTING");
		}
		else
		{
			is($language, 'text', "$heading: the listing is output");
			is(_normalized($printed, \%printed_ids), _normalized($block, \%page_ids), "$heading: as it is printed");
		}
	}
	return ok(scalar(keys %printed_ids), 'output was compared');
}

sub _with_plain_steps
{
	my ($page, $section) = @_;
	my %replacements = $section =~ /^In place of the block with `([^`]+)`.*?^```sh\n(.*?)^```$/msg;
	my ($stop_relay) = $section =~ /^Before you clean up.*?^```sh\n(.*?)^```$/ms;

	foreach my $command (sort keys %replacements)
	{
		my $replaced = $page =~ s/^```sh\n\K[^`]*\Q$command\E[^`]*/$replacements{$command}/mg;

		is($replaced, 1, "one block has $command");
	}
	return $page =~ s/^## Clean up\n.*?^```sh\n\K/$stop_relay/msr;
}

sub _setup
{
	my ($page) = @_;
	my $folder = tempdir(CLEANUP => 1);
	my ($cleanup) = $page =~ /^## Clean up\n.*?^```sh\n(.*?)^```$/ms or BAIL_OUT('the tutorial does not clean up');
	my $path = $ENV{IDEM_TOOLS_IN_PATH} ? $ENV{PATH} : '/usr/local/bin:/usr/bin:/bin';
	# With the options of test/run's shipped build, ccache already has the extension.  Otherwise -O0 is fastest.
	my $options = $ENV{IDEM_TOOLS_IN_PATH} || $ENV{IDEM_PLAIN} ? '-O0' : '-Werror';

	return <<"EOF_SHELL";
export PG_CONFIG=\${PG_CONFIG:-\$(command -v pg_config)}
mkdir '$folder/idem'
(. tools/lib.sh; copy_source '$folder/idem'; stage_server '$folder/server')
export PATH='$folder/server'\$("\$PG_CONFIG" --bindir):'$path'
export DESTDIR='$folder/server' COPT=$options CCACHE_BASEDIR='$folder/idem'
# The tests' own virtual environment has the drivers already, so pip needs no network.
environment=\$(. tools/lib.sh; python_environment)
export CCACHE_DIR=\$(ccache --get-config cache_dir 2>/dev/null || true) HOME='$folder'
python3.15() {
	[ "\$1 \$2" = '-m venv' ]
	ln -s "\$environment" "\$3"
}
cd '$folder/idem'
# A copy of conda-forge's server looks for extensions in the original's folders, unless settings add the staged ones.
initdb() {
	command initdb "\$\@"
	if [[ \$(pg_config --sharedir) == "\$("\$PG_CONFIG" --sharedir)" ]]; then
		echo "dynamic_library_path = '\$DESTDIR\$(pg_config --pkglibdir)'" >>data/postgresql.conf
		echo "extension_control_path = '\$DESTDIR\$(pg_config --sharedir)'" >>data/postgresql.conf
	fi
}
# It takes turns with the runner's builds, so that the later one finds its files in ccache.
make() {
	PATH=/usr/lib/ccache:\$PATH flock "\${WORK:-$folder}/compiler.lock" make "\$\@"
}
sudo() {
	if [ "\$*" = 'make install' ]; then
		make install
		return
	fi
	[ "\$1 \$2" = 'apt-get install' ]
	for package in "\${\@:3}"; do
		[[ \$package == postgresql* ]] || [ "\$(dpkg-query -W -f '\${db:Status-Status}' "\$package")" = installed ]
	done
}
clean_up() {
kill -CONT "\$BROKER_PID"
$cleanup}
trap 'set +e; [ -z "\${PGHOST:-}" ] || clean_up' EXIT
unset PGHOST
EOF_SHELL
}

# Masks timestamps, and numbers the UUIDs in the order of their first appearance, so that equal ones stay equal.
sub _normalized
{
	my ($text, $seen) = @_;

	$text =~ s/\d{4}-\d\d-\d\d [\d:.]+[-+][\d:]+/a time/g;
	return $text =~ s{([0-9a-f]{8}(?:-[0-9a-f]{4}){3}-[0-9a-f]{12})}{'id' . ($seen->{$1} ||= keys %$seen)}ger;
}

1;
