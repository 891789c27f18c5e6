# The rows and rights of each release survive the steps of docs/upgrading.md, in place and from a dump.
# For a few releases, the updated database is also dumped and restored, and with IDEM_LONG for each.
# See test/releases/README.md.
#
# needs: kafka
# forms: extension
# release: extension:long

use strict;
use warnings FATAL => 'all';

use PostgreSQL::Test::Utils;
use Test::More;

use Idem::Cluster;
use Idem::Consumer;
use Idem::Kafka;
use Idem::Readme;
use Idem::Release qw(releases last_release sample_of is_below_floor install_release dump_of opens_ok rows_ok events_ok
  upgrade_ok);

my $secret = q{INSERT INTO idem.hash_key VALUES ('main', sha256('secret'), now())};
my $kafka = Idem::Kafka->new;
$kafka->create_topics([qw(t paused)], 1);
my $node = Idem::Cluster->start_new('main', kafka => $kafka, databases => 'shop', conf => "fsync = off\n");
$node->value(slurp_file('test/releases/roles.sql') . $secret);
# The dumps hold transaction ids of a new cluster.  With the same id, a transaction would take a record for its own.
$node->value('DO $$ BEGIN FOR n IN 1 .. 2000 LOOP PERFORM pg_current_xact_id(); COMMIT; END LOOP; END $$');

ok(!is_below_floor(last_release()), 'the library works with the SQL of the last release');
my %is_sampled = map { $_ => 1 } sample_of(releases());
foreach my $version (releases())
{
	my $dump = slurp_file("test/releases/$version/dump.sql");

	in_place($version, $dump);
	dumped_again($version) if $is_sampled{$version};
	from_dump($version, $dump);
}
never();
unlike(slurp_file($node->logfile), qr/terminated by signal/, 'nothing has crashed');
$node->stop;
done_testing;

# Makes an empty database "shop"; returns how many records Kafka has so far.
sub new_shop
{
	$node->leave('shop');
	$node->value($_) foreach 'DROP DATABASE IF EXISTS shop WITH (FORCE)', 'CREATE DATABASE shop';
	return scalar(() = read_topic($kafka, 't'));
}

sub copy_secrets
{
	local @ENV{qw(OLD NEW)} = map { $node->connstr($_) } qw(postgres shop);

	return command_ok([ 'sh', '-c', blocks('Copy the secrets of keyed hashes', 'sh') ], 'the secrets are copied');
}

# Views and the like that pass an id need this right, which no release before 0.4.0 gave.
sub type_rights_ok
{
	my ($when) = @_;
	my $users = q{SELECT role FROM unnest('{public,pg_monitor,shop_app,shop_consumer,shop_operator}'::name[]) AS role
		WHERE has_type_privilege(role, 'idem.id', 'USAGE')};

	return is($node->value($users, 'shop'), "shop_app\nshop_consumer\nshop_operator", "$when: who may pass an id may use its type");
}

sub in_place
{
	my ($version, $dump) = @_;
	my $skip = new_shop();

	# The events have to wait for the restart.  A relay that sends nothing to a topic does not read its on_failure, and
	# its hint about the parked event would then hide that about the update.
	$node->set('idem.databases' => '');
	install_release($node, $version, 'shop');
	# The relay would take the database for a copy if it saw the row of idem.installation, or events ahead of their sequence.
	$node->safe_psql('shop', $dump =~ s/^COPY idem\.installation .*?^\\\.\n//msr . $secret, extra_params => ['--single-transaction']);
	$node->value('ALTER SYSTEM RESET idem.databases');
	$node->restart;
	stops_update() if $version eq '0.1.0';
	upgrade_ok($node, $kafka, $version, $dump, $skip);
	type_rights_ok("$version, in place");
	return;
}

# A dump that is made after the update has the rights.
sub dumped_again
{
	my ($version) = @_;
	my $dump = dump_of($node);

	new_shop();
	$node->safe_psql('shop', $dump);
	type_rights_ok("$version, updated, dumped and restored");
	copy_secrets();
	$node->wait_state('paused', 'shop');
	$node->value('SELECT idem_resume()', 'shop');
	opens_ok($node, "$version, updated, dumped and restored");
	keeps_old_rows(0) if $version eq '0.1.0';
	return;
}

sub from_dump
{
	my ($version, $dump) = @_;
	my ($retentions, $rights) = blocks('From a dump of 0.1.0', 'sql');
	my $skip = new_shop();

	$node->value($retentions) if $version eq '0.1.0';
	$node->psql('shop', $dump, on_error_stop => 0, stdout => \my $output, stderr => \my $errors);
	is_deeply([ grep { $version ne '0.1.0' || !/ERROR:  function .* does not exist/ } split /\n/, $errors ], [], "$version: the dump loads");
	$node->safe_psql('shop', $rights) if $version eq '0.1.0';
	copy_secrets();
	rows_ok($node, $dump, "$version, from a dump");
	$node->wait_state('paused', 'shop');
	$node->value('SELECT idem_resume()', 'shop');
	opens_ok($node, "$version, from a dump");
	events_ok($node, $kafka, $dump, $skip, "$version, from a dump");
	keeps_old_rows(1) if $version eq '0.1.0';
	return;
}

# Of the two old published events, at least one is in a leaf that the sweep may empty on any date.
sub keeps_old_rows
{
	my ($for_ever) = @_;

	$node->value('CALL idem_sweep()', 'shop');
	return is($node->value(q{SELECT count(*) = 2, (SELECT count(*) = 2 FROM idem.inbox) FROM idem.outbox WHERE event_type = 'published'}, 'shop'),
		$for_ever ? 't|t' : 'f|f', $for_ever ? 'a retention of -1 keeps old events and ids' : 'the default retentions remove them');
}

sub stops_update
{
	my %refused = (
		'ALTER TABLE idem.topic ADD mine int; ALTER EXTENSION idem UPDATE' => '55000',
		q{CREATE VIEW mine AS SELECT idem_key('k'); ALTER EXTENSION idem UPDATE} => '2BP01');

	is($node->try("BEGIN; $_", 'shop')->{sqlstate}, $refused{$_}, "0.1.0 refuses: $_") foreach sort keys %refused;
	return;
}

sub never
{
	return is($node->safe_psql('postgres', <<'EOF_SQL'), "201\nt", 'with a retention of -1 a record and its response do not expire');
SET idem.record_retention = -1;
SET idem.response_retention = -1;
SELECT c.status FROM idem_try_insert('p', 'k', sha256('')), idem_complete('p', 'k', attempt, 201, '') AS c;
SELECT least(expires_at, response_expires_at, sweep_at) > now() + '900 years' FROM idem.idempotency;
EOF_SQL
}
