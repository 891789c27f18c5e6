# The recipes of docs/migration-tools.md for Flyway, Liquibase and Rails.
# python_and_node_migrations.pl has the quicker tools.
#
# needs: flyway liquibase rails
# forms: plain:long

use strict;
use warnings FATAL => 'all';

use Test::More;

use Idem::Cluster;
use Idem::Migrations qw(inline);
use Idem::Readme;
use Idem::Shop ();

my $node = Idem::Cluster->start_new('main', plain => 1, extension => 0, conf => "fsync = off\nlisten_addresses = '127.0.0.1'\n");
my $java = 'java -XX:TieredStopAtLevel=1';
my $url = 'jdbc:postgresql://127.0.0.1:$PGPORT/$PGDATABASE';

flyway();
liquibase();
rails($_) foreach qw(ruby sql);
$node->stop;
done_testing();

sub flyway
{
	my $jars = Idem::Shop::library('flyway') // die 'no Flyway';
	my $project;

	$project = Idem::Migrations->new($node, 'Flyway',
		programs => { flyway => "$java -cp '$jars/*' Main.java -url=$url -user=\$PGUSER -locations=filesystem:sql" },
		migration => sub {
			my ($number, $sql) = @_;
			return $sql ? ("sql/V${number}__data.sql", $sql) : ("sql/V${number}__idem.sql", $project->get('idem-plain.sql'));
		});
	# Takes the arguments of Flyway's command line.
	$project->put('Main.java', <<'EOF_JAVA');
import java.util.HashMap;
import org.flywaydb.core.Flyway;

class Main {
    public static void main(String[] arguments) {
        var settings = new HashMap<String, String>();
        for (int i = 0; i < arguments.length - 1; i++) {
            String[] option = arguments[i].substring(1).split("=", 2);
            settings.put("flyway." + option[0], option[1]);
        }
        Flyway flyway = Flyway.configure().configuration(settings).load();
        switch (arguments[arguments.length - 1]) {
            case "migrate" -> flyway.migrate();
            case "clean" -> flyway.clean();
            default -> throw new IllegalArgumentException("unknown command");
        }
    }
}
EOF_JAVA
	$project->installs_and_updates;
	$project->make_template('sql/V1__idem.sql');
	$project->migrates_clone;
	$project->resets(events => 1);

	my $clean_public = 'flyway -cleanDisabled=false clean';
	$project->run('shop', $clean_public);
	my (undef, $said) = $project->attempt('shop', $project->{migrate});
	like($said, qr/which is newer than 0\.3\.0/, 'Flyway: after a clean without idem, the older file refuses');

	# A project that has not had an update yet
	$project->run('shop', 'mv sql/V3__idem.sql sql/V1__idem.sql');
	$project->run('shop', $project->{migrate});
	$project->holds('shop', 'the current file repairs idem, and keeps its rows', events => 2);
	$project->application_emits('shop');
	return;
}

sub liquibase
{
	my $jars = Idem::Shop::library('liquibase') // die 'no Liquibase';
	my @change_sets = map { s{idem/(?=idem-plain)}{}r } blocks('Liquibase', 'xml');
	my $options = "--analytics-enabled=false --search-path=. --url=$url --username=\$PGUSER";
	my $project = Idem::Migrations->new($node, 'Liquibase',
		programs => { liquibase => "$java -cp '$jars/*' liquibase.integration.commandline.LiquibaseCommandLine $options" },
		migration => sub {
			my ($number, $sql) = @_;
			push @change_sets, qq{<changeSet id="$number" author="shop"><sql>$sql</sql></changeSet>} if $sql;
			return ('changelog.xml', changelog(@change_sets));
		});

	$project->put('liquibase.properties', "changelogFile=changelog.xml\n");
	$project->installs_and_updates;
	$project->make_template;
	$project->migrates_clone;
	$project->resets(events => 2);
	return;
}

# Liquibase finds this schema in its own jar.
sub changelog
{
	my (@change_sets) = @_;
	my $namespace = 'http://www.liquibase.org/xml/ns/dbchangelog';

	return <<"EOF_XML";
<databaseChangeLog xmlns="$namespace" xmlns:xsi="http://www.w3.org/2001/XMLSchema-instance"
  xsi:schemaLocation="$namespace $namespace/dbchangelog-latest.xsd">
@change_sets
</databaseChangeLog>
EOF_XML
}

# With schema.rb (ruby) or structure.sql (sql).
sub rails
{
	my ($format) = @_;
	my ($set_up) = blocks('Rails', 'ruby');
	my ($seeds) = split /^/, $set_up;
	my $dump_schemas = inline('For `structure.sql`, set');
	# The command rails hands its database tasks to Rake.
	my $project = Idem::Migrations->new($node, 'Rails', programs => { rails => 'rake' }, migration => \&rails_migration);

	note "Rails with the schema format $format";
	$project->put('config/environment.rb', <<"EOF_RUBY");
require "rails"
require "active_record/railtie"

class Shop < Rails::Application
  config.root = Dir.pwd
  config.eager_load = false
  config.active_record.schema_format = :$format
  $dump_schemas
end
Rails.application.initialize!
EOF_RUBY
	$project->put('Rakefile', qq{require_relative "config/environment"\nRails.application.load_tasks\n});
	$project->put('config/database.yml', <<'EOF_YAML');
development: { adapter: postgresql, database: shop }
test: { adapter: postgresql, database: shop_test }
EOF_YAML
	$project->put('db/seeds.rb', $seeds);
	$project->put('test/test_helper.rb', qq{require_relative "../config/environment"\n$set_up});
	$project->installs_and_updates;

	# A dump has neither the event nor the grant of the data migration.
	$project->run('shop', "$project->{test}; RAILS_ENV=test ruby test/test_helper.rb");
	$project->is_for_tests('shop_test', events => 0);
	$project->run('shop', $project->{reset});
	$project->holds('shop', 'idem is there after a reset', events => 0);
	is($node->safe_psql('shop', "SELECT has_function_privilege('public', 'idem.test_reset()', 'EXECUTE')"), 'f', 'Rails: PUBLIC has no rights');
	$project->run('shop', qq{psql -c "SELECT idem.grant_rights('application', 'shop_app')"});
	$project->application_emits('shop');
	return;
}

sub rails_migration
{
	my ($number, $sql) = @_;
	my $step = $sql ? qq{execute "$sql"} : inline("## Rails\n\nThe migration is");

	return ("db/migrate/${number}_step$number.rb", <<"EOF_RUBY");
class Step$number < ActiveRecord::Migration[6.1]
  def up
    $step
  end
end
EOF_RUBY
}
