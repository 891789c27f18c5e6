# Today's idem-plain.sql updates the plain SQL install of each release, in place and after a restore, to what a new
# install has.  Rows and rights survive.  Only the long form (IDEM_LONG) also removes each updated install.
# See test/releases/README.md.
#
# needs: kafka relay
# forms: plain
# release: plain:long

use strict;
use warnings FATAL => 'all';

use IPC::Run ();
use PostgreSQL::Test::Utils;
use Test::More;

use Idem::Cluster;
use Idem::Consumer;
use Idem::Kafka;
use Idem::Relay;
use Idem::Release qw(plain_releases sample_of plain_file dump_of differences opens_ok rows_ok events_ok);
use Idem::Wait;

my @releases = plain_releases();
my %file = map { $_ => plain_file($_) } @releases;
my %is_sampled = map { $_ => 1 } sample_of(@releases);

my $kafka = Idem::Kafka->new;
$kafka->create_topic('t', 1);
my $node = Idem::Cluster->start_new('main', plain => 1, extension => 0, conf => "fsync = off\n");
my $today = $node->plain_sql;
local @ENV{qw(PGHOST PGPORT)} = ($node->host, $node->port);
$node->value(slurp_file('test/releases/roles.sql') . 'CREATE ROLE shop_relay LOGIN; CREATE ROLE shop_backup; CREATE ROLE anon');

# Rights of every kind, one by hand, and default privileges that would give away what an update creates.
my $rights = <<'END';
SELECT idem.grant_rights('application', 'shop_app'), idem.grant_rights(kind, 'shop_' || kind)
FROM unnest('{consumer,operator,relay,backup}'::text[]) AS kind;
GRANT SELECT (topic) ON idem.outbox TO anon;
GRANT EXECUTE ON FUNCTION idem_uuid7() TO anon WITH GRANT OPTION;
ALTER DEFAULT PRIVILEGES GRANT ALL ON TABLES TO anon;
ALTER DEFAULT PRIVILEGES GRANT ALL ON FUNCTIONS TO anon;
END

is_deeply(
	[ $today =~ /^IF installed <= string_to_array\('(.*?)'/mg ],
	[ grep { $today !~ /\A-- idem \Q$_\E\s/ } @releases ],
	'the file has the migration of each earlier release, oldest first');
my $new = definition_after($today . $rights);
like($new, qr/^GRANT .* ON FUNCTION idem\.relay_start\(.* TO shop_relay;/m, 'a definition has the rights');
foreach my $version (@releases)
{
	my $release = $file{$version};

	is(differences(definition_after($release . $rights . $today), $new), '', "$version: an update gives what a new install has");
}
keeps_rows($_, $file{$_}) foreach @releases;
later_migration($file{ $releases[0] });
$node->stop;
done_testing;

sub as_owner
{
	my ($sql, $database) = @_;

	return $node->safe_psql($database // 'shop', $sql, extra_params => [qw(-U idem_owner)]);
}

sub new_database
{
	my ($name) = @_;

	$node->leave($name);
	$node->value($_) foreach "DROP DATABASE IF EXISTS $name WITH (FORCE)", "CREATE DATABASE $name OWNER idem_owner";
	return;
}

# All objects that a script leaves in an empty database, with their columns in order, and their rights.
sub definition_after
{
	my ($script) = @_;

	new_database('shop');
	as_owner($script);
	IPC::Run::run([qw(pg_dump --schema-only shop)], '>', \my $dump) or die 'pg_dump failed';
	my @lines = grep { !/^\\(?:un)?restrict/ } split /\n/, $dump;

	# the order of grants follows their history
	return join "\n", (grep { !/^GRANT / } @lines), sort grep { /^GRANT / } @lines;
}

sub keeps_rows
{
	my ($version, $release) = @_;

	new_database('shop');
	as_owner($release . slurp_file('test/releases/rows.sql') . <<'END');
SELECT idem.grant_rights('relay', 'shop_relay');
INSERT INTO idem.settings VALUES ('retention_at', to_char(now() + interval '12 h', 'HH24:00'));
END
	my $dump = dump_of($node);
	updates($version, $dump, 'in place', '');

	new_database('shop');
	as_owner($dump);
	updates($version, $dump, 'after a restore', 'restored copy');
	return;
}

# Nobody calls idem.grant_rights again.
sub updates
{
	my ($version, $dump, $when, $pause) = @_;
	my $skip = () = read_topic($kafka, 't');

	as_owner($today);
	rows_ok($node, $dump, "$version, $when");
	my $relay = Idem::Relay->start([ '--dbname', 'dbname=shop user=shop_relay', '--brokers', $kafka->brokers ]);
	if ($pause)
	{
		$relay->wait_logged(qr/publishing is paused/);
		is($node->value('SELECT reason FROM idem.relay_status', 'shop'), $pause, "$version, $when: the copy is paused");
		$node->value('SELECT idem_resume()', 'shop');
	}
	events_ok($node, $kafka, $dump, $skip, "$version, $when");
	$relay->end('TERM');
	opens_ok($node, "$version, $when");
	uninstalls("$version, $when") if $is_sampled{$version};
	return;
}

sub uninstalls
{
	my ($when) = @_;
	my $uninstall = q{SET ROLE idem_owner; SELECT FROM idem.uninstall(); SELECT to_regnamespace('idem') IS NULL};

	like($node->try("BEGIN; CREATE TABLE idem.orders (); $uninstall", 'shop')->{error},
		qr/2BP01.*\nDETAIL:  table idem\.orders$/m, "$when: the removal refuses a table that is not idem's");
	return is($node->try($uninstall, 'shop')->{output}, 't', "$when: and works without it");
}

# A later version, made as sql/README.md says: it adds a column, widens a CHECK, and creates a function anew.
sub later_migration
{
	my ($release) = @_;
	my $copy = PostgreSQL::Test::Utils::tempdir();
	my ($version) = $today =~ /\A-- idem (\S+)/;
	my $change = sub {
		my ($part, $old, $changed) = @_;
		my $text = slurp_file("$copy/sql/parts/$part");

		$text =~ s/\Q$old\E/$changed/ or die "$part has no $old";
		unlink "$copy/sql/parts/$part";
		return append_to_file("$copy/sql/parts/$part", $text);
	};

	system_or_bail('cp', '-R', 'sql', $copy);
	$change->('40_outbox.sql', 'PRIMARY KEY (seq, slot)', 'note text, PRIMARY KEY (seq, slot)');
	$change->('41_topic.sql', q{'fnv1a')}, q{'fnv1a', 'other')});
	append_to_file("$copy/sql/update/$version.sql", <<'END');
ALTER TABLE idem.outbox ADD note text;
ALTER TABLE idem.topic
	DROP CONSTRAINT topic_partitioner,
	ADD CONSTRAINT topic_partitioner CHECK (partitioner IN ('murmur2', 'crc32', 'fnv1a', 'other'));
DROP FUNCTION idem.relay_flush();
END
	IPC::Run::run([ "$copy/sql/plain/build", '99.0.0', 'public' ], '>', \my $later) or die 'the later file was not built';

	my $wanted = definition_after($later . $rights);
	like($wanted, qr/^    xid xid8 .*\n    note text,/m, 'a new column of the outbox comes after xid');
	is(differences(definition_after($release . $rights . $later), $wanted), '', 'the first release is updated through all migrations');
	is(differences(definition_after($today . $rights . $later . $later), $wanted), '', "today's through its own, which runs once");
	return;
}
