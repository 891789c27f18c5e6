# The code in README.md, CHANGELOG.md, docs/ and the READMEs of examples/, so that tests run it as it
# stands there.
#
#	my ($first, $second) = blocks('Send a test event', 'sql');

package Idem::Readme;

use strict;
use warnings FATAL => 'all';

use Exporter 'import';
use File::Basename qw(dirname);
use PostgreSQL::Test::Utils;

our @EXPORT = qw(blocks example_commands);

# The blocks of a language below a heading, in their order; without a language the
# commands, which are indented.  Only one page may have such blocks below that heading.
# (docs/design.md has nothing to run.)
sub blocks
{
	my ($heading, $language) = @_;
	my $root = dirname(__FILE__) . '/../../../..';
	my @pages = ("$root/README.md", "$root/CHANGELOG.md",
		grep { !/design/ } glob "$root/docs/*.md $root/docs/upgrade-notes/*.md $root/examples/*/README.md");
	my $block = $language ? qr/^```$language\n(.*?)^```$/ms : qr/^\n((?:    .+\n)+)/m;
	my @sections = grep { /$block/ } map { slurp_file($_) =~ /^#+ \Q$heading\E\n(.*?)(?=^##|\z)/msg } @pages;
	my @blocks = join('', @sections) =~ /$block/g;

	die 'no ' . ($language // 'commands') . " below \"$heading\"" unless @blocks;
	die scalar(@sections) . " headings \"$heading\" in the documentation" if @sections > 1;
	return @blocks;
}

# The blocks of commands below a heading in the README of an example, or below its title.
sub example_commands
{
	my ($example, $heading) = @_;
	my $title = $heading ? quotemeta $heading : '[^\n]+';
	my ($section) = slurp_file(dirname(__FILE__) . "/../../../../examples/$example/README.md") =~ /^#+ $title\n(.*?)(?=^##|\z)/ms;
	my @blocks = ($section // '') =~ /^\n((?:    .+\n)+)/mg;

	return @blocks ? @blocks : die "examples/$example/README.md has no commands below $title";
}

1;
