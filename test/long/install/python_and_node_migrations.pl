# The recipes of docs/migration-tools.md for Alembic, Django and Knex.  migration_tools.pl has the slower tools.
# With IDEM_LONG, clones and resets replay the migration that updates idem as well.
#
# needs: python node
# forms: plain:long

use strict;
use warnings FATAL => 'all';

use Test::More;

use Idem::Cluster;
use Idem::Migrations qw(inline);
use Idem::Readme;
use Idem::Shop ();

my $python = Idem::Shop::library('python') // die 'no Python libraries';
my $modules = (Idem::Shop::library('node') // die 'no Node.js libraries') . '/node_modules';
my $node = Idem::Cluster->start_new('main', plain => 1, extension => 0, conf => "fsync = off\n");

alembic();
django();
knex();
$node->stop;
done_testing();

sub alembic
{
	my ($filter) = blocks('Alembic', 'python');
	my $project = Idem::Migrations->new($node, 'Alembic',
		programs => { alembic => "$python/bin/alembic" },
		escape => sub { return $_[0] =~ s/(?<![:\w])(:\w+)(?![:\w])/\\$1/gr },
		migration => \&alembic_migration);

	$project->put('alembic.ini', "[alembic]\nscript_location = .\n");
	$project->put('env.py', <<"EOF_PYTHON");
from alembic import context
from sqlalchemy import MetaData, create_engine

$filter
with create_engine("postgresql+psycopg://").begin() as connection:
    context.configure(connection, target_metadata=MetaData(), include_schemas=True, include_name=include_name)
    context.run_migrations()
EOF_PYTHON
	$project->installs_and_updates;
	$project->make_template;
	$project->migrates_clone;
	$project->resets(events => 2);

	my (undef, $said) = $project->attempt('shop', 'alembic check');
	like($said, qr/No new upgrade operations detected/, 'Alembic: the filter hides the tables of idem');
	return;
}

sub alembic_migration
{
	my ($number, $sql) = @_;
	my $step = $sql ? qq{op.execute("$sql")} : inline("## Alembic\n\nThe migration is");
	my $previous = $number == 1 ? 'None' : '"' . ($number - 1) . '"';

	return ("versions/$number.py", <<"EOF_PYTHON");
from pathlib import Path
from alembic import op

revision = "$number"
down_revision = $previous

def upgrade():
    $step
EOF_PYTHON
}

sub django
{
	my $template = inline('read_text())`. Set');
	my $project = Idem::Migrations->new($node, 'Django', programs => { python => "$python/bin/python" }, migration => \&django_migration);

	$project->put('manage.py', <<"EOF_PYTHON");
import os, pathlib
from django.conf import settings
from django.core.management import execute_from_command_line

database = {"ENGINE": "django.db.backends.postgresql", "NAME": os.environ["PGDATABASE"], $template}
settings.configure(BASE_DIR=pathlib.Path(__file__).resolve().parent, INSTALLED_APPS=["shop"], DATABASES={"default": database})
execute_from_command_line()
EOF_PYTHON
	$project->put($_, '') foreach 'shop/__init__.py', 'shop/migrations/__init__.py';
	$project->put('shop/tests.py', <<'EOF_PYTHON');
from django.test import TransactionTestCase

class NeedsDatabase(TransactionTestCase):
    def test_nothing(self):
        pass
EOF_PYTHON
	$project->installs_and_updates;
	$project->make_template;
	$project->run('shop', $project->{test});
	$project->is_for_tests('test_shop', events => 1);
	$node->safe_psql('postgres', 'DROP DATABASE test_shop');
	$project->resets(events => 2);
	return;
}

sub django_migration
{
	my ($number, $sql) = @_;
	my $operation = $sql ? qq{migrations.RunSQL("$sql")} : inline('The operation is');
	my $previous = $number == 1 ? '' : '("shop", "step' . ($number - 1) . '")';

	return ("shop/migrations/step$number.py", <<"EOF_PYTHON");
from pathlib import Path

from django.conf import settings
from django.db import migrations

class Migration(migrations.Migration):
    dependencies = [$previous]
    operations = [$operation]
EOF_PYTHON
}

sub knex
{
	my $project = Idem::Migrations->new($node, 'Knex',
		programs => { knex => "$modules/.bin/knex" },
		escape => sub { return $_[0] =~ s/\?/\\?/gr },
		migration => \&knex_migration);

	symlink $modules, "$project->{folder}/node_modules" or die "symlink: $!";
	$project->put('knexfile.js', 'module.exports = { client: "pg", connection: { database: process.env.PGDATABASE } };');
	$project->installs_and_updates;
	$project->make_template;
	$project->migrates_clone;
	$project->resets(events => 2);
	return;
}

sub knex_migration
{
	my ($number, $sql) = @_;
	my $step = $sql ? qq{knex.raw("$sql")} : inline('`up` returns');

	return ("migrations/$number.js", <<"EOF_JS");
const fs = require("node:fs");

exports.up = (knex) => $step;
exports.down = async () => {};
EOF_JS
}
