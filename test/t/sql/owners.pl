# A role that is a superuser only for an install or an update owns none of the extension's objects afterwards.  An
# existing install keeps its owner, until the repair or a restore of the upgrade notes.
#
# forms: extension

use strict;
use warnings FATAL => 'all';

use IPC::Run ();
use PostgreSQL::Test::Utils;
use Test::More;

use Idem::Cluster;
use Idem::Readme;
use Idem::Release qw(install_sql update_sql);

my $notes = 'docs/upgrade-notes.md';
my $node = Idem::Cluster->start_new('main', preload => 0, extension => 0, conf => "fsync = off\n");
my $warning = qr/WARNING: .* role "shop" owns objects of idem.*\nHINT: .*"Give idem to a superuser" in \Q$notes\E/;
my ($list_owners, $repair) = listings_of($notes, 'Give idem to a superuser', 'sql');
my $update = 'ALTER EXTENSION idem UPDATE';

# The notes name the bootstrap superuser.
$node->value(q{CREATE ROLE postgres LOGIN SUPERUSER}) if $node->value(q{SELECT to_regrole('postgres') IS NULL}) eq 't';
$node->value('CREATE ROLE shop LOGIN; CREATE ROLE shop_app LOGIN; CREATE ROLE dba LOGIN');
check_install_by_service();
check_install_by_administrator();
check_tables_given_away();
check_update_by_service();
check_added_members();
check_repair_before_update();
check_existing_owner();
$node->stop;
done_testing;

sub as
{
	my ($role, $database, $sql) = @_;

	return $node->try("SET SESSION AUTHORIZATION $role; $sql", $database);
}

sub as_superuser_for_a_moment
{
	my ($role, $database, $sql) = @_;

	$node->value("ALTER ROLE $role SUPERUSER");
	$node->safe_psql($database, "SET SESSION AUTHORIZATION $role; $sql");
	$node->value("ALTER ROLE $role NOSUPERUSER");
	return;
}

# What a role owns in a database, apart from the extensions themselves.
sub owned_by
{
	my ($role, $database) = @_;

	return $node->safe_psql($database, <<"END");
SELECT pg_describe_object(classid, objid, 0) FROM pg_shdepend JOIN pg_database AS d ON d.oid = dbid
WHERE deptype = 'o' AND refobjid = '$role'::regrole AND datname = current_database()
	AND classid <> 'pg_extension'::regclass
ORDER BY 1
END
}

# The error of a service's usual calls, or ''.
sub serve
{
	my ($role, $database) = @_;

	return as($role, $database, <<'END')->{error};
SELECT FROM idem_try_insert('p', gen_random_uuid(), idem_hash('{}'), 'order');
SELECT FROM outbox_emit('t', 'k', 'e', '{}');
SELECT FROM idem_schedule('p', gen_random_uuid(), 'sms');
SELECT FROM idem_claim_due('sms', NULL);
SELECT FROM inbox_apply_ordered('c', ARRAY[gen_random_uuid()::text::bytea], '{t}', '{k}');
SELECT FROM idem_trace('k');
SELECT FROM idem.metrics;
END
}

# The statements about privileges in a dump by that role.
sub dumped_privileges
{
	my ($role, $database) = @_;
	my ($dump, $error) = run_command([ 'pg_dump', $node->connstr($database) . " user=$role" ]);

	is($error, '', "$database: $role can dump it");
	return join "\n", $dump =~ /^((?:GRANT|REVOKE) .*)/mg;
}

sub check_install_by_service
{
	$node->value('CREATE DATABASE owned OWNER shop');
	$node->value($_) foreach 'CREATE DATABASE granted', 'GRANT CONNECT ON DATABASE granted TO shop';
	foreach my $database (qw(owned granted))
	{
		as_superuser_for_a_moment('shop', $database, 'CREATE EXTENSION idem');
		is(owned_by('shop', $database), '', "$database: the installer owns nothing");
		is(as('shop', $database, $_)->{sqlstate}, '42501', "$database: nor can it run $_")
		  foreach 'SELECT FROM idem.idempotency', q{SELECT idem_lookup('p', 'k')};
		as_superuser_for_a_moment('shop', $database,
			q{SELECT idem.grant_rights(k, 'shop') FROM unnest('{application,consumer,operator,backup}'::text[]) AS k});
		is(serve('shop', $database), '', "$database: it has the rights that it has granted itself");
		is($node->safe_psql($database, 'SELECT * FROM idem.extra_rights()'), '', "$database: and no others");
	}
	check_restore_by_owner();
	like(dumped_privileges('shop', 'owned'), qr/\A(?:GRANT .* TO shop;\n?)+\z/, 'a dump has only the grants to it');
	is(as('shop', 'owned', $_)->{sqlstate}, '42501', "it can't run: $_")
	  foreach 'CREATE OR REPLACE FUNCTION idem.stored_position() RETURNS bigint RETURN 0',
	  'DELETE FROM idem.idempotency', 'ALTER EVENT TRIGGER idem_refuse_change DISABLE';
	as('shop', 'owned', q{SELECT idem.grant_rights('application', 'shop_app')});
	like(serve('shop_app', 'owned'), qr/42501/, "it can't pass its rights on");
	is(as('shop', 'granted', 'DROP EXTENSION idem')->{error}, '', 'it can drop the extension');
	drop_databases(qw(owned granted));
	return;
}

# The restore runs CREATE EXTENSION, so the extension itself is that role's.
sub check_restore_by_owner
{
	my ($dump) = run_command([ 'pg_dump', $node->connstr('owned') ]);
	my $take_back = listing_of('docs/administration.md', 'Take rights back', 'sql') =~ s/\bcarol\b/restorer/gr;
	my $read = 'SELECT count(*) FROM idem.idempotency';

	$node->value($_) foreach 'CREATE ROLE restorer', 'CREATE DATABASE restored OWNER restorer';
	as_superuser_for_a_moment('restorer', 'restored', "\n$dump");
	is(as('restorer', 'restored', $read)->{sqlstate}, '42501', 'a restore gives its role no right on the records');
	$node->safe_psql('restored', q{SELECT idem.grant_rights('operator', 'restorer')});
	is(as('restorer', 'restored', $read)->{output}, 2, 'a grant does');
	$node->safe_psql('restored', $take_back);
	is(as('restorer', 'restored', $read)->{sqlstate}, '42501', "the manual's statements take it back");
	is($node->safe_psql('restored', $read), 2, 'and keep the records');
	drop_databases('restored');
	return;
}

sub check_install_by_administrator
{
	$node->value('CREATE DATABASE administered');
	as_superuser_for_a_moment('dba', 'administered', 'CREATE EXTENSION idem');
	like(serve('dba', 'administered'), qr/42501/, 'an installer without a right on the database gets none on idem');
	is($node->try('REASSIGN OWNED BY dba TO postgres; DROP ROLE dba', 'administered')->{error},
		'', 'it can be dropped');
	is(dumped_privileges('postgres', 'administered'), '', 'and no dump names it');
	return;
}

sub check_tables_given_away
{
	$node->value('CREATE DATABASE given');
	$node->safe_psql('given', <<'END');
CREATE FUNCTION give_away() RETURNS event_trigger LANGUAGE plpgsql AS $$
DECLARE
	name text;
BEGIN
	FOR name IN SELECT object_identity FROM pg_event_trigger_ddl_commands() WHERE object_type = 'table' LOOP
		EXECUTE format('ALTER TABLE %s OWNER TO shop', name);
	END LOOP;
END $$;
CREATE EVENT TRIGGER give_away ON ddl_command_end WHEN TAG IN ('CREATE TABLE') EXECUTE FUNCTION give_away();
CREATE EXTENSION idem;
CREATE TABLE mine ();
END
	is(owned_by('shop', 'given'), 'table mine', 'the install takes back the tables that a trigger has given away');
	drop_databases('given');
	return;
}

# The role has owned the objects that came between 0.3.0 and 0.14.0, which hid the rights that it was given on them.
sub check_update_by_service
{
	$node->value('CREATE DATABASE updated OWNER shop');
	$node->safe_psql('updated', install_sql($node, '0.3.0'));
	$node->safe_psql('updated', "SELECT idem.grant_rights('$_', 'shop')") foreach qw(application consumer operator);
	as_superuser_for_a_moment('shop', 'updated', update_sql($node, '0.3.0', '0.14.0'));
	like(owned_by('shop', 'updated'), qr/^function idem_claim_due/m, 'an earlier update left objects to its role');
	as_superuser_for_a_moment('shop', 'updated', $update);
	is(owned_by('shop', 'updated'), '', "today's leaves it none");
	is(serve('shop', 'updated'), '', 'and it keeps the rights that it was given');
	unlike(dumped_privileges('postgres', 'updated'), qr/^REVOKE/m, 'a dump does not name it as a former owner');
	drop_databases('updated');
	return;
}

# The script stands for a later release, which brings the function idem_later.
sub check_added_members
{
	my $parts = join '', map { slurp_file("sql/parts/$_.sql") } qw(92_owners 92_privileges);
	my $later = 'CREATE OR REPLACE FUNCTION public.idem_later() RETURNS integer RETURN 1;';
	my ($head, $before, $after) = map { slurp_file("sql/$_.sql") } qw(head update/before update/after);

	$node->value('CREATE DATABASE added OWNER shop');
	as_superuser_for_a_moment('shop', 'added', 'CREATE EXTENSION idem');
	is(as('shop', 'added', <<'END')->{error}, '', "the extension's owner can add objects to it");
CREATE FUNCTION idem_later() RETURNS integer RETURN 0;
CREATE FUNCTION my_definer() RETURNS name SECURITY DEFINER RETURN current_user;
CREATE FUNCTION my_invoker() RETURNS name RETURN current_user;
CREATE VIEW my_view AS SELECT rolpassword FROM pg_authid;
ALTER EXTENSION idem ADD FUNCTION idem_later;
ALTER EXTENSION idem ADD FUNCTION my_definer;
ALTER EXTENSION idem ADD FUNCTION my_invoker;
ALTER EXTENSION idem ADD VIEW my_view;
END
	my $now = $node->value(q{SELECT extversion FROM pg_extension WHERE extname = 'idem'}, 'added');
	$node->value(update_sql($node, $now, 'later', "$head $before $later $parts $after"), 'added');
	is(owned_by('shop', 'added'), "function my_definer()\nfunction my_invoker()\nview my_view",
		'an update takes over only the function that it has written');
	drop_databases('added');
	return;
}

sub check_repair_before_update
{
	$node->value('CREATE DATABASE repaired OWNER shop');
	as_superuser_for_a_moment('shop', 'repaired', install_sql($node, '0.14.0'));
	$node->safe_psql('repaired', $repair);
	is($node->try($update, 'repaired')->{error}, '', 'after the repair, the update does not warn');
	is(owned_by('shop', 'repaired') . serve('shop', 'repaired'), '', 'the former owner owns nothing, and still works');
	unlike(dumped_privileges('postgres', 'repaired'), qr/^REVOKE/m, 'and a dump does not name it as a former owner');
	drop_databases('repaired');
	return;
}

sub check_existing_owner
{
	$node->value('CREATE DATABASE shop OWNER shop');
	as_superuser_for_a_moment('shop', 'shop', install_sql($node, '0.6.0') . <<'END');
SELECT idem.grant_rights(kind, 'shop_app') FROM unnest('{application,consumer,operator}'::text[]) AS kind;
END
	# The table stands for that of idem.setup_citus.
	$node->safe_psql('shop', update_sql($node, '0.6.0', '0.14.0') . 'CREATE TABLE idem.citus_commit ()');
	like($node->try($update, 'shop')->{error}, $warning, "today's warns of its owner");
	is(serve($_, 'shop'), '', "and cures it for $_") foreach qw(shop shop_app);
	is(as('shop', 'shop', 'DELETE FROM idem.idempotency WHERE false')->{error}, '', 'the owner keeps its rights');
	like(owned_by('shop', 'shop'), qr/^table idem\.citus_commit$/m, "Citus's table goes with its trigger");
	is(as('shop_app', 'shop', 'SELECT idem_copy_reason(), inbox_copy_reason()')->{error},
		'', 'the look for a copy needs no superuser');

	is($node->safe_psql('shop', $list_owners), 'shop|f', 'the notes find the owner');
	$node->safe_psql('shop', $repair);
	is($node->safe_psql('shop', $list_owners) . owned_by('shop', 'shop'), '', 'after their repair, it owns nothing');
	is(serve($_, 'shop'), '', "and $_ still works") foreach qw(shop shop_app);
	is($node->safe_psql('shop', 'SELECT * FROM idem.extra_rights()'), '', 'with no extra right');
	check_restores();
	return;
}

sub check_restores
{
	my $heading = 'Drop the role that has installed idem';
	my ($move, $lenient_restore) = listings_of($notes, $heading, 'sh');
	my $records = 'SELECT count(*) FROM idem.idempotency';
	my $wanted = $node->safe_psql('shop', $records);
	my $grant = q{SELECT idem.grant_rights(k, 'shop_app') FROM unnest('{application,consumer,operator}'::text[]) AS k};

	$node->value('CREATE DATABASE late TEMPLATE shop');
	is(shell($move), '', 'the first restore has no error');
	is($node->safe_psql('shop_new', $records), $wanted, 'it has the records');
	$node->safe_psql('late', 'REASSIGN OWNED BY shop TO postgres; DROP OWNED BY shop');
	is($node->try(listing_of($notes, $heading, 'sql'), 'shop_new')->{error}, '', 'the role can then be dropped');
	$node->safe_psql('shop_new', 'SELECT idem_resume()');
	is(serve('shop_app', 'shop_new'), '', 'the service works');
	unlike(dumped_privileges('postgres', 'shop_new'), qr/^REVOKE/m, 'and the dumps are clean');
	drop_databases('shop_new');

	# From PostgreSQL 17 on, the server has forgotten the role, and there is no error.
	my @errors = shell("pg_dump -Fc -f shop.dump late; createdb shop_new; $lenient_restore") =~ /ERROR: +(.*)/g;
	is_deeply([ grep { !/^role "\d+" does not exist$/ } @errors ], [], 'the second restore complains only of a number');
	is($node->safe_psql('shop_new', $records), $wanted, 'it has the records too');
	$node->safe_psql('shop_new', "$grant; SELECT idem_resume()");
	is(serve('shop_app', 'shop_new'), '', 'the service works with its rights granted again');
	unlike(dumped_privileges('postgres', 'shop_new'), qr/^REVOKE/m, 'and its dumps are clean too');
	return;
}

# What the commands print as errors.
sub shell
{
	my ($commands) = @_;
	my @shell = (qw(env --chdir), PostgreSQL::Test::Utils::tempdir(), qw(sh -c), $commands);
	local @ENV{qw(PGHOST PGPORT)} = ($node->host, $node->port);

	IPC::Run::run(\@shell, '>', \my $output, '2>', \my $errors);
	return $errors;
}

sub drop_databases
{
	my @databases = @_;

	$node->leave($_) foreach @databases;
	$node->value("DROP DATABASE $_ WITH (FORCE)") foreach @databases;
	return;
}
