# The examples' setup files.  With the extension, a superuser runs them.  On a server without it, an
# administrator follows the READMEs.  Both also load three of the files through a driver.
# django and start have those of the frameworks.
#
# needs: psycopg
# forms: extension plain

use strict;
use warnings FATAL => 'all';

use IPC::Run ();
use PostgreSQL::Test::Utils;
use Test::More;

use Idem::Cluster;
use Idem::Readme;
use Idem::Wait;

my $node = Idem::Cluster->start_new('main', extension => 0, conf => "fsync = off\n");
my $folder = PostgreSQL::Test::Utils::tempdir('setups');
system_or_bail('cp', '-R', '--parents', 'examples', 'clients/python/idem/idem-plain.sql', $folder);
local @ENV{qw(PGHOST PGPORT)} = ($node->host, $node->port);
$node->value($_) foreach 'CREATE ROLE admin LOGIN CREATEROLE CREATEDB', 'CREATE DATABASE neither OWNER admin';

# Runs commands in an example's folder, and gives all that they print, with the exit status.
sub run_in
{
	my ($example, $commands) = @_;

	IPC::Run::run([ 'bash', '-c', "cd $folder/examples/$example; $commands\necho status \$?" ], '<', \undef, '>&', \my $said);
	return $said;
}

sub runs_ok
{
	my ($example, $commands, $name) = @_;

	return like(run_in($example, "set -e; $commands"), qr/\A(?!.*(?:ERROR|Traceback)).*^status 0\n\z/ms, $name);
}

sub refusals
{
	my ($who, $option) = @_;

	foreach my $file (qw(shop.sql payments.sql enrollment.sql books/setup.sql refund/setup.sql partner-file/setup.sql))
	{
		my $stop = $file =~ /setup/ ? '' : '-v ON_ERROR_STOP=1';	# a file that drivers load can't set it

		like(run_in('.', "psql $option $stop -d neither <$file"), qr/\AERROR:  cannot use idem .*\nHINT: .*idem-plain\.sql.*\nCONTEXT: .*\nstatus 3\n\z/,
			"$file tells $who to install idem, and stops");
	}
	return;
}

sub superuser_commands
{
	runs_ok('fastapi', 'createdb shop; psql -d shop <../shop.sql', 'shop.sql');
	runs_ok('fastapi', 'dropdb --force shop; createdb shop; psql -d shop -c "CREATE EXTENSION idem"; psql -d shop <../shop.sql',
		'shop.sql, where the extension and the role exist');
	like(run_in('fastapi', 'createdb other; psql -d other <../shop.sql'), qr/NOTICE: .*shop_app exists, and keeps its password/, 'shop.sql says that it leaves a role as it is');
	runs_ok('express', 'psql -d shop <payments.sql; psql -d shop <cashback.sql', "Express's tables");
	runs_ok($_, 'psql <setup.sql', "$_/setup.sql") foreach qw(django spring);
	runs_ok('.', "createdb $_; psql -d $_ <$_.sql", "$_.sql") foreach qw(payments enrollment);
	runs_ok($_, 'createdb ' . s/-.*//r . '; psql -f setup.sql -d ' . s/-.*//r, "$_/setup.sql") foreach qw(books refund partner-file);

	is($node->safe_psql($_, q{SELECT count(*) FROM pg_extension WHERE extname = 'idem'}), 1, "$_ has the extension")
	  foreach qw(shop payments enrollment books refund partner courses_template school_test), glob '{courses,school}_{payments,enrollment}';
	is($node->safe_psql($_, 'SHOW idem.record_retention'), '200d', "$_ keeps its records longer") foreach qw(refund partner);
	is($node->value(q{SELECT count(*) FROM pg_roles WHERE rolname LIKE '%relay'}), 0, 'there is no role for idem-relay');
	return;
}

sub readme_commands
{
	local $ENV{PGUSER} = 'admin';
	my %blocks = map { $_ => [ example_commands($_) ] } qw(books partner-file refund);

	runs_ok('books', $blocks{books}[0], 'books');
	unlike(run_in('books', "export PGDATABASE=books; $blocks{books}[1]"), qr/Traceback/, 'books: the repairs run');
	is($node->value(q{SELECT state, (SELECT count(*) FROM idem.outbox) FROM payments.payment WHERE principal_id = 'dana'}, 'books'),
		'AUTHORIZED|1', 'books: the difference is repaired once');

	runs_ok('partner-file', $blocks{'partner-file'}[0] =~ s/tuesday\.csv\K/ && exit 1 || [ \$? = 3 ]/r, 'partner-file');
	is($node->value('SELECT count(*), sum(amount_cents) FROM partner.charge', 'partner'), '5|31960', 'partner-file: each line is charged once');

	my ($refunds, $kills, $later) = @{ $blocks{refund} };
	unlike(run_in('refund', $refunds), qr/Traceback/, 'refund: the refunds run');
	is($node->value(q{SELECT bool_and(response_expires_at > now() + interval '199 days') FROM idem.idempotency}, $_), 't', "$_ keeps its responses longer")
	  foreach qw(partner refund);
	is($node->value(q{SELECT max(dedup_until) <= now() + '12 h' FROM idem.idempotency}, 'refund'), 't', "refund: its window ends well within the bank's day");
	run_in('refund', "export PGDATABASE=refund; $kills");
	my $mails = q{SELECT string_agg(right(payment_id, 1) || ' ' || state, ', ' ORDER BY payment_id) FROM payments.mail};
	wait_until('all mails are sent', sub {
		my $said = run_in('refund', "export PGDATABASE=refund; $later");
		die $said if $said =~ /Traceback/;
		my $seen = $node->value($mails, 'refund');
		return ($seen eq join(', ', map { "$_ SENT" } 1 .. 5), $seen);
	});
	is(scalar(() = slurp_file("$folder/examples/refund/outside.log") =~ /^mail\t/mg), 5, 'refund: each mail is sent once, also that of the killed mailer');
	return;
}

# A driver sends the whole file to the server, which knows no command of psql.
sub loads_through_driver
{
	my ($user) = @_;
	my $program = 'import psycopg, sys; psycopg.connect(autocommit=True).execute(sys.stdin.read())';
	my %services = (shop => 'shop_app', payments => 'payments_service', enrollment => 'enrollment_service');
	local $ENV{PGUSER} = $user;

	foreach my $name (sort keys %services)
	{
		local $ENV{PGDATABASE} = "driver_$name";
		my $install = $node->{plain} ? 'psql -v ON_ERROR_STOP=1 -f ../clients/python/idem/idem-plain.sql;' : '';

		runs_ok('.', "createdb; $install python3 -c '$program' <$name.sql", "$name.sql loads through a driver");
		is($node->safe_psql("driver_$name", "SELECT has_schema_privilege('$services{$name}', 'idem', 'USAGE')"), 't', "$name.sql: its service may use idem");
	}
	is($node->value(q{SELECT array_agg(rolname ORDER BY rolname) FROM pg_roles WHERE rolname LIKE '%relay'}),
		$node->{plain} ? '{payments_relay,shop_relay}' : '', 'only the plain SQL install has roles for idem-relay');
	return;
}

refusals('an owner', '-U admin');
if ($node->{plain})
{
	refusals('a superuser', '');
	readme_commands();
	loads_through_driver('admin');
}
else
{
	superuser_commands();
	loads_through_driver($node->value('SELECT session_user'));
}

done_testing();
