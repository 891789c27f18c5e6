# The code in README.md, CHANGELOG.md, docs/ and the READMEs of examples/, so that tests run it as it
# stands there.
#
#	my ($first, $second) = blocks('Send a test event', 'sql');
#	my $shop = listing_of('clients/java/README.md', 'A request', 'java');
#
# A page is a path from the root of the repository.  Scripts use this module too, so it loads no test framework.

package Idem::Readme;

use strict;
use warnings FATAL => 'all';

use Exporter 'import';
use File::Basename qw(dirname);

our @EXPORT = qw(blocks example_commands listing_of listings_of section_of);

my $root = dirname(__FILE__) . '/../../../..';

# The first listing below a heading.
sub listing_of
{
	my ($page, $heading, $language) = @_;

	return (listings_of($page, $heading, $language))[0];
}

# The listings below a heading, or in the whole page if the heading is undef.  There must be at least one.
sub listings_of
{
	my ($page, $heading, $language) = @_;
	my $text = defined $heading ? section_of($page, $heading) : slurp("$root/$page");
	my $block = block_pattern($language);
	my @listings = $text =~ /$block/g;

	return @listings ? @listings : die "$page has no $language listing below \"" . ($heading // 'its title') . '"';
}

# The text from this heading to the next one of any level.
sub section_of
{
	my ($page, $heading) = @_;
	my @sections = sections("$root/$page", quotemeta $heading);

	return @sections == 1 ? $sections[0] : die "$page has " . @sections . " headings \"$heading\"";
}

# The blocks of a language below a heading, in their order; without a language the
# commands, which are indented.  Only one page may have such blocks below that heading.
# (docs/design.md has nothing to run.)
sub blocks
{
	my ($heading, $language) = @_;
	my @pages = ("$root/README.md", "$root/CHANGELOG.md",
		grep { !/design/ } glob "$root/docs/*.md $root/examples/*/README.md");
	my $block = block_pattern($language);
	my @sections = grep { /$block/ } map { sections($_, quotemeta $heading) } @pages;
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
	my ($section) = sections("$root/examples/$example/README.md", $title);
	my $block = block_pattern();
	my @blocks = ($section // '') =~ /$block/g;

	return @blocks ? @blocks : die "examples/$example/README.md has no commands below $title";
}

sub block_pattern
{
	my ($language) = @_;

	return $language ? qr/^```$language\n(.*?)^```$/ms : qr/^\n((?:    .+\n)+)/m;
}

sub sections
{
	my ($path, $heading_pattern) = @_;

	return slurp($path) =~ /^#+ $heading_pattern\n(.*?)(?=^##|\z)/msg;
}

sub slurp
{
	my ($path) = @_;

	open my $file, '<', $path or die "$path: $!";
	my $text = do { local $/ = undef; <$file> };
	close $file;
	return $text;
}

1;
