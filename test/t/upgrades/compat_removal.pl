# The update refuses a database that has the extension idem_compat, and the steps of the upgrade notes remove it, in
# place and from a dump.  A saga can keep its keys.
#
# forms: extension

use strict;
use warnings FATAL => 'all';

use File::Basename qw(basename);
use PostgreSQL::Test::Utils;
use Test::More;

use Idem::Cluster;
use Idem::Readme;
use Idem::Release qw(release_source install_release set_version_sql offer_file);

my @section = ('docs/upgrade-notes.md', 'Remove idem_compat');
my $source = release_source('0.15.0');
my $folder = PostgreSQL::Test::Utils::tempdir();
my $node = Idem::Cluster->start_new('main', databases => '', extension => 0, conf => "fsync = off\n");
local @ENV{qw(PGHOST PGPORT)} = ($node->host, $node->port);

my $saga = q{(VALUES ('AAAAAAAA-0000-4000-8000-00000000000A', 'pay', 1)) AS steps (saga, step, generation)};
my ($kept_key) = section_of(@section) =~ /`(encode\(.*?)`/s or die 'the notes have no expression for the keys';

my %database_of = ('0.14.0' => 'older', '0.15.0' => 'newer');
my @files = map { offer_file($node, basename($_), slurp_file($_)) } glob "$source/{,sql/}idem_compat*";
$node->value('CREATE ROLE shop_app');
fill($database_of{$_}, $_) foreach sort keys %database_of;
system_or_bail(qw(pg_dump --format=custom --file), "$folder/shop.dump", 'newer');
system_or_bail(qw(pg_dump --file), "$folder/shop.sql", 'newer');
unlink @files;

foreach my $version (sort keys %database_of)
{
	my $database = $database_of{$version};

	like($node->try('ALTER EXTENSION idem UPDATE', $database)->{error},
		qr/55000: .*idem_compat.*HINT: .*\Q$section[1]/s, "$version: the update is refused, with a hint");
	is(extensions($database), "idem $version, idem_compat 0.3.1", "$version: and changes nothing");
	$node->safe_psql($database, listing_of(@section, 'sql') . 'ALTER EXTENSION idem UPDATE');
	keeps_step_ok($database, "$version, in place");
}

$node->value('CREATE DATABASE shop');
command_fails([ qw(pg_restore -1 -d shop), "$folder/shop.dump" ], 'the whole dump does not restore');
command_ok([ 'env', '--chdir', $folder, 'sh', '-ec', listing_of(@section, 'sh') ], 'with the commands it does');
$node->value(q{SELECT idem.grant_rights('application', 'shop_app')}, 'shop');
keeps_step_ok('shop', 'from a dump');

$node->value('CREATE DATABASE from_text');
$node->psql('from_text', slurp_file("$folder/shop.sql"), on_error_stop => 0, stderr => \my $errors);
like($errors, qr/ERROR: .*idem_compat/, 'a text dump has errors');
is_deeply([ grep { /ERROR: / && !/idem_compat/ } split /\n/, $errors ], [], 'but only such as name idem_compat');
keeps_step_ok('from_text', 'from a text dump');

$node->stop;
done_testing;

# A database in which a saga has completed a step through idem_compat.
sub fill
{
	my ($database, $version) = @_;

	$node->value("CREATE DATABASE $database");
	install_release($node, $version, $database);
	return $node->safe_psql($database, set_version_sql('99.0.0') . <<"END" . set_version_sql($version));
CREATE EXTENSION idem_compat;
SELECT idem.grant_rights('application', 'shop_app');
SELECT idem_compat.idem_grant('application', 'shop_app');
SELECT idem_complete('p', key, attempt, 201, 'paid')
FROM $saga, idem_compat.idem_step_key(saga, step, generation) AS key, idem_try_insert('p', key, sha256(''));
END
}

sub extensions
{
	my ($database) = @_;

	return $node->value(<<'END', $database);
SELECT string_agg(extname || ' ' || extversion, ', ' ORDER BY extname) FROM pg_extension WHERE extname ~ '^idem'
END
}

sub keeps_step_ok
{
	my ($database, $when) = @_;
	my $outcome_with = sub {
		my ($key) = @_;
		my $claim = "SELECT outcome FROM $saga, idem_try_insert('p', $key, sha256(''))";

		return $node->safe_psql($database, "SET ROLE shop_app; $claim");
	};

	unlike(extensions($database), qr/idem_compat/, "$when: idem_compat is gone");
	is($outcome_with->($kept_key), 'REPLAY', "$when: with the notes' expression, the step is known");
	return is($outcome_with->('idem_step_key(saga, step)'), 'STARTED', "$when: without it, the step would run again");
}
