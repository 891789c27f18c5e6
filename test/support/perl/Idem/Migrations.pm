# A project that gets the plain SQL install from a migration tool, by the commands of docs/migration-tools.md.
# They run as idem_owner, who is no superuser, in the project's folder.
#
#	my $project = Idem::Migrations->new($node, 'Knex', programs => { knex => $path }, migration => sub { ... });
#	$project->installs_and_updates;
#	$project->migrates_clone;
#	$project->resets(events => 2);

package Idem::Migrations;

use strict;
use warnings FATAL => 'all';

use Exporter 'import';
use File::Basename qw(dirname);
use File::Path qw(make_path);
use IPC::Run ();
use PostgreSQL::Test::Utils ();
use Test::More;

use Idem::Readme;
use Idem::Release qw(lacks_source plain_file);

our @EXPORT_OK = qw(inline);

my $page = join '', map { PostgreSQL::Test::Utils::slurp_file("docs/$_.md") } qw(migration-tools testing);
my ($today) = PostgreSQL::Test::Utils::slurp_file('idem.control') =~ /^default_version = '(.*)'/m;
my $emit = q{SELECT outbox_emit('shop.orders', 'k', 'migrated', '{}')};
my $grant = q{SELECT idem.grant_rights('application', 'shop_app')};
my $template_file = '';

# The code in backticks that follows these words on the page.
sub inline
{
	my ($words) = @_;
	my ($code) = $page =~ /\Q$words\E\s`([^`]+)`/ or die "no code after \"$words\"";

	return $code;
}

# Makes the folder, and an empty database "shop".
#
#	programs => { name => 'command' }	what the page's commands find in PATH
#	migration => sub ($number, $sql)	returns the name and text of a migration; without $sql, of one that runs idem-plain.sql
#	escape => sub ($sql)				adapts the file of 0.3.0, which some tools can't take as it is
sub new
{
	my ($class, $node, $tool, %options) = @_;
	my $self = bless { %options, node => $node, tool => $tool, folder => PostgreSQL::Test::Utils::tempdir() }, $class;
	my ($row) = $page =~ /^\| \[$tool\](.*)/m or die "no row for $tool";

	@$self{qw(migrate reset test)} = $row =~ /\| `([^`]+)`/g;
	$self->put('reset.sql', inline('`reset.sql` is'));
	foreach my $name (keys %{ $self->{programs} })
	{
		$self->put("bin/$name", qq{#!/bin/sh\nexec $self->{programs}{$name} "\$@"\n});
		chmod 0755, "$self->{folder}/bin/$name" or die "chmod: $!";
	}
	$node->safe_psql('postgres', <<'EOF_SQL');
DROP DATABASE IF EXISTS shop;
DROP DATABASE IF EXISTS shop_test;
DROP ROLE IF EXISTS shop_app;
CREATE ROLE shop_app;
CREATE DATABASE shop OWNER idem_owner;
EOF_SQL
	return $self;
}

# Writes a file of the project.
sub put
{
	my ($self, $name, $text) = @_;
	my $path = "$self->{folder}/$name";

	make_path(dirname($path));
	unlink $path;
	PostgreSQL::Test::Utils::append_to_file($path, $text);
	return;
}

sub get
{
	my ($self, $name) = @_;

	return PostgreSQL::Test::Utils::slurp_file("$self->{folder}/$name");
}

# Runs shell commands with a database in PGDATABASE.  Returns whether they succeeded, and their output.
sub attempt
{
	my ($self, $database, $commands) = @_;
	my $node = $self->{node};

	local @ENV{qw(PGHOST PGPORT PGUSER PGDATABASE)} = ($node->host, $node->port, 'idem_owner', $database);
	local $ENV{PATH} = "$self->{folder}/bin:$ENV{PATH}";
	my $succeeded = IPC::Run::run([ 'env', '-C', $self->{folder}, 'sh', '-ec', $commands ], '<', \undef, '>&', \my $said);
	return ($succeeded, $said);
}

sub run
{
	my ($self, $database, $commands) = @_;
	my ($succeeded, $said) = $self->attempt($database, $commands);

	# Some tools quote all of idem-plain.sql.
	$said = substr($said, 0, 2000) . "\n...\n" . substr($said, -2000) if length $said > 4000;
	die "$self->{tool}: $commands failed:\n$said" unless $succeeded;
	return;
}

# Asserts a database's version of idem, its number of events, and whether it is marked for tests.
sub holds
{
	my ($self, $database, $what, %expected) = @_;
	my %found;

	@found{qw(version events marked)} = split /\|/, $self->{node}->safe_psql($database, <<'EOF_SQL');
SELECT idem.plain_version(), (SELECT count(*) FROM idem.outbox), (SELECT count(*) FROM idem.paused WHERE reason = 'tests')
EOF_SQL
	return is_deeply(\%found, { version => $today, marked => 0, %expected }, "$self->{tool}: $what");
}

# The first migration installs 0.3.0, the second emits an event, and the third updates idem.  Without the git history,
# the first installs today's version, and the update is skipped.
sub installs_and_updates
{
	my ($self) = @_;
	my $new = PostgreSQL::Test::Utils::slurp_file('clients/python/idem/idem-plain.sql');
	my ($version, $old) = lacks_source('0.3.0') ? ($today, $new) : ('0.3.0', plain_file('0.3.0'));

	$self->put('idem-plain.sql', $self->{escape} ? $self->{escape}->($old) : $old);
	$self->put($self->{migration}->(1));
	$self->put($self->{migration}->(2, "$emit; $grant"));
	$self->run('shop', $self->{migrate});
	$self->holds('shop', 'a migration installs idem', version => $version, events => 1);

	$self->put('idem-plain.sql', $new);
	return Test::More->builder->skip('the git history lacks release 0.3.0') if $version eq $today;

	my ($update, $text) = $self->{migration}->(3);
	$self->put($update, $text);
	$self->run('shop', $self->{migrate});
	$self->holds('shop', 'a later one updates it, and keeps the event', events => 1);

	# Each run of the file costs a second, so only the long form replays the update in clones and after resets.
	unlink "$self->{folder}/$update" unless $ENV{IDEM_LONG};
	return;
}

# Makes the template, from idem-plain.sql or another file.  Projects with the same file share it.
sub make_template
{
	my ($self, $file) = @_;
	my ($commands) = blocks('A template for tests', 'sh');

	$file //= 'idem-plain.sql';
	return if $file eq $template_file;
	$template_file = $file;
	$self->{node}->safe_psql('postgres', 'DROP DATABASE IF EXISTS shop_template');
	$commands =~ s/idem-plain\.sql/$file/;
	return $self->run('postgres', $commands);
}

# Runs the table's command for tests in a new clone of the template.
sub migrates_clone
{
	my ($self) = @_;

	$self->run('postgres', inline('Clone it with'));
	$self->run('shop_test', $self->{test});
	return $self->is_for_tests('shop_test', events => 1);
}

sub is_for_tests
{
	my ($self, $database, %expected) = @_;

	$self->holds($database, 'the test database is marked', marked => 1, %expected);
	$self->run($database, qq{psql -v ON_ERROR_STOP=1 -c "$emit" -c 'SELECT idem.test_reset()'});
	return $self->holds($database, 'a test can emit, and reset idem', marked => 1, events => 0);
}

# The number of events tells whether the reset has kept the first one, and whether the data migration has run again.
sub resets
{
	my ($self, %expected) = @_;

	$self->run('shop', $self->{reset});
	$self->run('shop', $self->{migrate});
	$self->holds('shop', 'idem is there after a reset', %expected);
	return $self->application_emits('shop');
}

sub application_emits
{
	my ($self, $database) = @_;
	my (undef, undef, $error) = $self->{node}->psql($database, "BEGIN; SET ROLE shop_app; $emit; ROLLBACK");

	return is($error, '', "$self->{tool}: the application can emit");
}

1;
