# ALTER EXTENSION idem UPDATE makes of each earlier version what a new installation has.
# Only the long form (IDEM_LONG) has each release.
#
# forms: extension
# release: extension:long

use strict;
use warnings FATAL => 'all';

use PostgreSQL::Test::Utils;
use Test::More;

use Idem::Cluster;
use Idem::Release qw(releases sample_of is_before release_source install_release install_sql differences);

my @kinds = qw(application consumer operator backup support);
my $node = Idem::Cluster->start_new('main', databases => '', conf => "fsync = off\n");
my $now = $node->value(q{SELECT default_version FROM pg_available_extensions WHERE name = 'idem'});
my $extensions = $node->value(q{SELECT setting || '/extension' FROM pg_config WHERE name = 'SHAREDIR'});
my @earlier = split /\n/, $node->value(<<"EOF_SQL");
SELECT source FROM pg_extension_update_paths('idem') WHERE target = '$now' AND path IS NOT NULL
ORDER BY string_to_array(source, '.')::integer[]
EOF_SQL
is_deeply(\@earlier, [ grep { $_ ne $now } releases() ], "each earlier release can be updated to $now");

my $new = definition('postgres');
like($new, $_, 'a dump has the members of the extension') foreach qr/^CREATE TABLE idem\.outbox /m, qr/^CREATE FUNCTION public\.outbox_emit/m;
# Other tests offer scripts under the version 99, and the files of idem_compat.
is(join(' ', sort grep { !/--99\.|^idem_compat/ } map { s{.*/}{}r } glob "$extensions/idem*"),
	join(' ', sort 'idem.control', "idem--$now.sql", map { "idem--$_--$now.sql" } @earlier),
	'there is one install script, and a direct update from each release');
$node->value("CREATE ROLE has_$_") foreach @kinds, 'all';
refuses_altered('0.1.0');
updates($_) foreach sample_of(@earlier);
needs_no_grant($_) foreach sample_of(grep { !is_before($_, '0.4.0') } @earlier);
later_first_release();
restores_blanket_grants($_) foreach '0.10.0', $earlier[-1];
$node->stop;
done_testing;

# All that the extension has in a database, as SQL, without what differs from one installation to the next.
sub definition
{
	my ($database) = @_;
	my ($dump, $error) = run_command([ 'pg_dump', '--binary-upgrade', '--schema-only', '--dbname', $node->connstr($database) ]);

	is($error, '', "$database: the extension is dumped");
	return join "\n", $node->value(q{SELECT r::regclass || ' ' || c FROM pg_extension, unnest(extconfig, extcondition) AS u (r, c) WHERE extname = 'idem' ORDER BY 1}, $database),
	  map { s/\bWHERE oid = '\d+'//r }
	  grep { !/binary_upgrade|setval|^SET |relfrozenxid|^\\(?:un)?restrict|^(?:--.*|\s*)$/ } split /\n/, $dump;
}

# The extension's objects, as the grants of a dump may name them.
sub members
{
	my ($database) = @_;

	return split /\n/, $node->value(<<'EOF_SQL', $database);
SELECT pg_describe_object(classid, objid, 0),
	CASE classid WHEN 'pg_proc'::regclass THEN pg_get_function_identity_arguments(objid) END
FROM pg_depend WHERE deptype = 'e' AND refobjid = (SELECT oid FROM pg_extension WHERE extname = 'idem')
EOF_SQL
}

sub restores_blanket_grants
{
	my ($version) = @_;
	my $dump = PostgreSQL::Test::Utils::tempdir() . '/dump';

	$node->value("CREATE $_") foreach 'DATABASE dumped', 'DATABASE restored';
	install_release($node, $version, 'dumped');
	$node->value(<<'EOF_SQL', 'dumped');
GRANT ALL ON ALL ROUTINES IN SCHEMA idem, public TO has_all;
GRANT ALL ON ALL TABLES IN SCHEMA idem TO has_all;
GRANT ALL ON ALL SEQUENCES IN SCHEMA idem TO has_all;
INSERT INTO idem.inbox (consumer, event_id, slot) VALUES ('c', gen_random_uuid(), 64);
EOF_SQL
	system_or_bail(qw(pg_dump --format=custom --file), $dump, $node->connstr('dumped'));
	$node->command_ok([ qw(pg_restore -1 --dbname restored), $dump ], "$version: a dump with all grants is restored");
	is($node->value('SELECT count(*) FROM idem.inbox', 'restored'), 1, "$version: with its rows");
	is($node->try("SELECT idem.$_", 'restored')->{sqlstate}, '0A000', "$_ is retired")
	  foreach q{put_newest_first('sms')}, q{change_letters('requeue', 'c', NULL, NULL, NULL, NULL, false, NULL)},
	  q{change_events('requeued', NULL, 't', NULL, NULL, NULL, NULL, false, NULL)};
	drop_database($_) foreach qw(dumped restored);
	return;
}

# Up to 0.15.0, CREATE EXTENSION idem VERSION '0.1.0' made another layout than that release had.
sub later_first_release
{
	my $script = slurp_file(release_source('0.15.0') . '/sql/frozen/idem--0.1.0.sql');

	$node->value('CREATE DATABASE first');
	$node->value(install_sql($node, '0.1.0', $script), 'first');
	$node->value('ALTER EXTENSION idem UPDATE', 'first');
	return is(differences(definition('first'), $new), '', 'the later layout of 0.1.0 becomes what a new database has');
}

# The statements that give each kind of rights of a release to a role.
sub grants_of
{
	my ($version) = @_;
	my @known = grep { $_ ne 'support' || !is_before($version, '0.8.0') } @kinds;

	return join '', map { "SELECT idem.grant_rights('$_', 'has_$_');" } @known;
}

sub drop_database
{
	my ($database) = @_;

	$node->leave($database);
	$node->value("DROP DATABASE $database WITH (FORCE)");
	return;
}

sub updates
{
	my ($version) = @_;
	my %exists = map { $_ => 1 } members('postgres');

	$node->value('CREATE DATABASE earlier');
	install_release($node, $version, 'earlier');
	# PostgreSQL takes MODULE_PATHNAME from today's control file.  Up to 0.6.0, that named a path.
	$node->value(q{UPDATE pg_proc SET probin = '$libdir/idem' WHERE probin = 'idem'}, 'earlier') if is_before($version, '0.7.0');
	my @gone = grep { !$exists{$_} && !/^event trigger/ } members('earlier');
	is_deeply(\@gone, [], "$version: each function and table still exists") if $version ne '0.1.0';
	$node->value('ALTER EXTENSION idem UPDATE', 'earlier');

	# The update from 0.1.0 moves a column of idem.topic, and so leaves a dropped one.  From PostgreSQL 18 on, NOT NULL
	# is a constraint with a name, and that of the new column gets a number.
	my $updated = definition('earlier');
	$updated =~ s/^CREATE TABLE idem\.topic \(\n.*\n.*\n\K.*pg\.dropped\.3.*\n//m;
	$updated =~ s/^UPDATE pg_catalog\.pg_attribute\n[^;]*pg\.dropped\.3[^;]*;\nALTER TABLE ONLY idem\.topic DROP COLUMN .*\n//m;
	$updated =~ s/ CONSTRAINT topic_max_in_flight_per_key_not_null1(?= NOT NULL,)//;
	is(differences($updated, $new), '', "$version: the database has what a new one has");
	return drop_database('earlier');
}

# The steps of docs/upgrading.md have no idem.grant_rights, so it must have nothing left to give after an update.
sub needs_no_grant
{
	my ($version) = @_;
	my $grant = grants_of($version);

	$node->value('CREATE DATABASE granted');
	install_release($node, $version, 'granted');
	$node->safe_psql('granted', "$grant ALTER EXTENSION idem UPDATE");
	my $updated = definition('granted');
	like($updated, qr/^GRANT .* ON FUNCTION public\.outbox_emit\(.* TO has_application;/m, "$version: a definition has the rights");
	$node->safe_psql('granted', $grant);
	is(differences(definition('granted'), $updated), '', "$version: idem.grant_rights adds nothing after the update");
	return drop_database('granted');
}

# Tables that were altered are refused, with the commands that undo it.  Later versions refuse
# the change itself.
sub refuses_altered
{
	my ($version) = @_;

	$node->value('CREATE DATABASE altered');
	install_release($node, $version, 'altered');
	$node->value(<<'EOF_SQL', 'altered');
CREATE FUNCTION watch() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN RETURN NULL; END $$;
ALTER TABLE idem.idempotency ADD COLUMN "My note" text DEFAULT 'x' CHECK ("My note" <> ''), ADD COLUMN region text UNIQUE, ADD UNIQUE (resource_id);
ALTER TABLE idem.outbox RENAME COLUMN last_error TO reason;
CREATE INDEX ON idem.outbox (event_type);
CREATE INDEX ON idem.inbox_07 (applied_at);
CREATE TRIGGER watch AFTER INSERT ON idem.outbox FOR EACH ROW EXECUTE FUNCTION watch();
CREATE TRIGGER watch AFTER INSERT ON idem.inbox_07 FOR EACH ROW EXECUTE FUNCTION watch();
CREATE RULE watch AS ON INSERT TO idem.topic DO ALSO NOTIFY topics;
CREATE POLICY all_rows ON idem.resolution USING (true);
ALTER TABLE idem.resolution ENABLE ROW LEVEL SECURITY, FORCE ROW LEVEL SECURITY;
EOF_SQL
	my $refused = $node->try('ALTER EXTENSION idem UPDATE', 'altered');
	my ($commands) = $refused->{error} =~ /HINT:  Run this, and then ALTER EXTENSION idem UPDATE again: (.*)/;

	is($refused->{sqlstate}, '55000', "$version: tables that were altered are not updated");
	is(scalar(() = $commands =~ /;/g), 14, "$version: each change has its command") or diag $commands;
	$node->value($commands, 'altered');
	my $updated = $node->try('ALTER EXTENSION idem UPDATE', 'altered');
	return is($updated->{error}, '', "$version: they are after these commands");
}
