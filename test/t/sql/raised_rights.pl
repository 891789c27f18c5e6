# What an ordinary role can't do while the extension's scripts run, and what the upgrade notes
# find in a database of 0.13.0.  test/sql/definers.sql checks the rules for the functions themselves.
#
# forms: extension

use strict;
use warnings FATAL => 'all';

use PostgreSQL::Test::Utils;
use Test::More;

use Idem::Cluster;
use Idem::Readme;
use Idem::Release qw(install_release update_sql);
use Idem::Session;
use Idem::Wait;

my $notes = 'docs/upgrade-notes.md';
my $node = Idem::Cluster->start_new('main', preload => 0, extension => 0, conf => "fsync = off\n");

$node->value('CREATE ROLE shop_app LOGIN');
check_rename_during_script();
check_schema_created_during_script();
check_default_privileges();
check_borrowed_table();
check_upgrade_notes();
check_planted_domain();
$node->stop;
done_testing;

# Creates a database that the ordinary role owns, and returns a session of that role.
sub new_database
{
	my ($name) = @_;

	$node->value("CREATE DATABASE $name OWNER shop_app");
	return Idem::Session->new($node->connstr($name) . ' user=shop_app');
}

sub wait_for_lock
{
	my ($session) = @_;
	my $is_blocked = sprintf q{SELECT pg_blocking_pids(%d) <> '{}'}, $session->pid;

	return wait_until('the session waits for a lock', sub { return $node->value($is_blocked) eq 't' });
}

# The owner holds the script up with an uncommitted function that has the signature of one of idem's.
sub check_rename_during_script
{
	my $owner = new_database('renamed');
	my $blocker = Idem::Session->new($node->connstr('renamed') . ' user=shop_app');
	my $admin = $node->session('renamed');

	$owner->query('BEGIN; ALTER SCHEMA public RENAME TO real; CREATE SCHEMA public');
	$admin->send('CREATE EXTENSION idem');
	wait_for_lock($admin);
	$owner->query('COMMIT');
	# Recent minor releases of PostgreSQL wait before they read the name, and then install under the new one.
	like($admin->answer->{sqlstate}, qr/\A(?:55006)?\z/, 'a rename as the script starts makes it stop or follow');
	is($admin->query(q{SELECT count(*) FROM pg_proc WHERE pronamespace = 'public'::regnamespace}),
		0, 'it does not use the schema that has taken the name');
	$admin->query('DROP EXTENSION IF EXISTS idem');

	$blocker->query('BEGIN; CREATE FUNCTION idem_uuid7() RETURNS uuid RETURN NULL::uuid');
	$admin->send('CREATE EXTENSION idem');
	wait_for_lock($admin);
	is($owner->try(q{SET lock_timeout = 1; ALTER SCHEMA public RENAME TO other})->{sqlstate},
		'55P03', 'the schema keeps its name while the script runs');
	$blocker->query('ROLLBACK');
	is($admin->answer->{sqlstate}, '', 'which then succeeds');
	is($owner->try('RESET lock_timeout; ALTER SCHEMA public RENAME TO other')->{sqlstate},
		'', 'afterwards it can be renamed');
	$_->quit foreach $owner, $blocker, $admin;
	return;
}

# The script drops an empty schema idem of a superuser.  A trigger then stands for the owner who is quick enough.
sub check_schema_created_during_script
{
	new_database('raced')->quit;
	$node->value(<<'END', 'raced');
CREATE SCHEMA idem;
CREATE FUNCTION race() RETURNS event_trigger LANGUAGE plpgsql AS 'BEGIN CREATE SCHEMA idem AUTHORIZATION shop_app; END';
CREATE EVENT TRIGGER race ON ddl_command_end WHEN TAG IN ('DROP SCHEMA') EXECUTE FUNCTION race();
END
	is($node->try('CREATE EXTENSION idem', 'raced')->{sqlstate},
		'42P06', 'the script adopts no schema idem that appears after its check');
	return;
}

sub check_default_privileges
{
	my $owner = new_database('defaults');
	my $dump = PostgreSQL::Test::Utils::tempdir() . '/dump';
	my $extra = 'SELECT * FROM idem.extra_rights()';

	$node->value("ALTER DEFAULT PRIVILEGES GRANT ALL ON $_ TO shop_app", 'defaults')
	  foreach qw(SCHEMAS TABLES FUNCTIONS);
	$node->value('CREATE EXTENSION idem', 'defaults');
	is($owner->try($_)->{sqlstate}, '42501', "default privileges don't allow: $_")
	  foreach 'CREATE FUNCTION idem.mine() RETURNS integer RETURN 1',
	  'CREATE TABLE mine (once_key text REFERENCES idem.outbox_once)';
	is($owner->query('SELECT count(*) FROM idem.outbox_once'), 0, 'the role keeps the others');
	$owner->quit;

	new_database('restored')->quit;
	system_or_bail('pg_dump', '--format=custom', '--file', $dump, $node->connstr('defaults'));
	system_or_bail('pg_restore', '--dbname', $node->connstr('restored'), $dump);
	is($node->value($extra, 'restored'), $node->value($extra, 'defaults'), 'and so does a dump');
	return;
}

# While a call waits for its table, the owner drops idem and gives the name to a schema of its own, in which a superuser
# has once created such a table.
sub check_borrowed_table
{
	my $owner = new_database('borrowed');
	my $caller = Idem::Session->new($node->connstr('borrowed') . ' user=shop_app');

	$node->value(<<'END', 'borrowed');
CREATE EXTENSION idem;
SELECT idem.grant_rights('application', 'shop_app');
CREATE SCHEMA app AUTHORIZATION shop_app;
CREATE TABLE app.idempotency ();
END
	$owner->query(<<'END');
CREATE FUNCTION app.require(text, boolean, text) RETURNS void LANGUAGE plpgsql
	AS $$ BEGIN RAISE 'this ran as %', current_user; END $$;
BEGIN;
DROP SCHEMA public CASCADE;
ALTER SCHEMA app RENAME TO idem
END
	$caller->send('SELECT idem_claim_due(NULL, NULL)');
	wait_for_lock($caller);
	$owner->query('COMMIT');
	like($caller->answer->{error}, qr/42P01: the extension "idem" was dropped/,
		"a superuser's table does not make a definer trust another role's schema");
	$_->quit foreach $owner, $caller;
	return;
}

# What each of the notes' queries finds.
sub finds
{
	my ($database) = @_;
	my $admin = $node->session($database);
	my @found =
	  map { join "\n", sort split /\n/, $admin->query($_) } listings_of($notes, 'Check each database first', 'sql');

	$admin->quit;
	return \@found;
}

sub check_upgrade_notes
{
	my $owner = new_database('shop');

	install_release($node, '0.12.0', 'shop');
	$node->value(<<'END', 'shop');
SELECT idem.grant_rights('application', 'shop_app');
ALTER DEFAULT PRIVILEGES FOR ROLE shop_app IN SCHEMA idem GRANT SELECT ON TABLES TO PUBLIC;
END
	is_deeply(finds('shop'), [ ('') x 4 ], 'the queries find nothing in a clean database');

	$owner->query(q{CREATE FUNCTION idem_key(text) RETURNS text RETURN 'planted'});
	$node->value(update_sql($node, '0.12.0', '0.13.0') . <<'END', 'shop');
GRANT CREATE ON SCHEMA idem TO shop_app;
GRANT TRIGGER ON idem.outbox TO shop_app;
GRANT REFERENCES (once_key) ON idem.outbox_once TO shop_app;
ALTER SCHEMA idem OWNER TO shop_app;
END
	$owner->query(qq{CREATE FUNCTION idem.mine() RETURNS integer RETURN 1; ALTER SCHEMA public RENAME TO "a\nb"});
	my ($bound, $line_break, $rights, $owned) = @{ finds('shop') };
	like($bound, qr/\.idem_$_\(/, "the first finds idem_$_") foreach qw(schedule cancel);
	is($line_break, "a\nb", 'the second finds a line break');
	is($rights, "shop_app|CREATE\nshop_app|REFERENCES\nshop_app|TRIGGER", 'the third finds rights');
	is($owned, "function idem.mine()|shop_app\nschema idem|shop_app", 'the fourth finds what the role owns');

	$node->value(<<"END", 'shop');
ALTER SCHEMA "a\nb" RENAME TO public;
ALTER FUNCTION idem_key(text) RENAME TO found;
ALTER FUNCTION idem.mine RENAME TO found;
ALTER SCHEMA idem OWNER TO CURRENT_USER;
GRANT ALL ON SCHEMA idem TO shop_app;
END
	$node->value($_, 'shop') foreach listing_of($notes, 'After a find', 'sql'), 'ALTER EXTENSION idem UPDATE';
	$node->value('DROP FUNCTION public.found, idem.found', 'shop');
	is_deeply(finds('shop'), [ ('') x 4 ], 'after the steps, they find nothing');
	is($owner->query(q{SELECT count(*) FROM idem_schedule('p', 'k', 'sms')}), 1, 'the application keeps its rights');
	$owner->quit;
	return;
}

# A call with one argument and no exact match is read as a cast, if a type has the function's name.
sub check_planted_domain
{
	my $owner = new_database('domain');

	$owner->query('CREATE DOMAIN idem_key AS text');
	$owner->quit;
	install_release($node, '0.13.0', 'domain');
	like(finds('domain')->[0], qr/\.idem_schedule\(.*\|type public\.idem_key\|shop_app$/m, 'the first finds a domain');
	return;
}
