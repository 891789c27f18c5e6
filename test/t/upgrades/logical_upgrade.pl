# The upgrade by logical replication of docs/upgrading.md, under load and with events waiting: no key runs twice,
# and no event is lost.  The old server is that of IDEM_OLD_SERVER, if test/run has staged one.
#
# needs: kafka
# forms: extension plain

use strict;
use warnings FATAL => 'all';

use IPC::Run ();
use PostgreSQL::Test::Utils;
use Test::More;

use Idem::Cluster;
use Idem::Events;
use Idem::Kafka;
use Idem::Readme;
use Idem::Wait;

my ($publish, $subscribe, $pause, $complete, $resume) = blocks('An upgrade by logical replication', 'sql');
my $kafka = Idem::Kafka->new;
my $folder = PostgreSQL::Test::Utils::tempdir();
my $conf = "fsync = off\nwal_level = logical\nmax_wal_senders = 10\nmax_replication_slots = 20\nmax_worker_processes = 16\n"
  . "max_logical_replication_workers = 8\nmax_sync_workers_per_subscription = 4\nwal_retrieve_retry_interval = '100ms'\n";
my $idle = "idem.databases = ''\n";

# A payment has an event for a topic that exists, and one for a topic that comes only after the upgrade.
my $shop = <<'END';
CREATE TABLE charge (id uuid PRIMARY KEY, key integer NOT NULL);
CREATE FUNCTION pay(key integer, topic text) RETURNS text LANGUAGE plpgsql AS $$
DECLARE
	claim record;
BEGIN
	SELECT * INTO claim FROM idem_try_insert(1, key, idem_request_hmac('main', 'POST', '/', '{}'));
	IF claim.run THEN
		INSERT INTO charge VALUES (claim.resource_id, key);
		PERFORM outbox_emit(t, key % 5, 'paid', to_jsonb(key), ordered => true) FROM unnest(ARRAY[topic, topic || '.late']) AS t;
		PERFORM inbox_apply('wallet', key), idem_complete(1, key, claim.attempt, 201, '');
	END IF;
	RETURN claim.outcome;
END $$;
SELECT idem.hash_key_add('main');
END

upgrade('superuser', \&subscribe_as_superuser);
upgrade('admin', \&subscribe_as_admin);
upgrade('green', \&copy_and_subscribe_read_only);
done_testing;

sub upgrade
{
	my ($name, $replicate) = @_;

	$kafka->create_topic($name, 2);
	my $old = Idem::Cluster->start_new("${name}_old", kafka => $kafka, installation => $ENV{IDEM_OLD_SERVER}, conf => $conf);
	$old->safe_psql('postgres', 'SET ROLE ' . owner($old) . ";\n$shop");
	my $open = $old->value(q{SELECT attempt FROM idem_try_insert(1, 'open', sha256(''), lease => '1 d')});
	$old->value("SELECT count(pay(n, '$name')) FROM generate_series(1, 20) AS n");
	$old->safe_psql('postgres', $publish);

	my $new = $replicate->($old, $name);
	cmp_ok($old->pg_version->major, $ENV{IDEM_OLD_SERVER} ? '<' : '==', $new->pg_version->major, "$name: the major versions are those asked for");
	my $load = start_load($old, $name);
	wait_until("$name: all tables are copied", sub {
		my $left = $new->value(q{SELECT count(*) FROM pg_subscription_rel WHERE srsubstate <> 'r'});
		return ($left == 0, $left);
	});
	change_every_kind_of_row($old, $name);
	wait_more_charges($new);
	stop_load($old, $load);

	is($old->value('SELECT count(*) FROM idem.resolution'), 0, "$name: no operator has acted yet");
	my ($lsn) = $old->safe_psql('postgres', $pause) =~ /(\S+)$/;
	wait_until("$name: the new server has everything", sub { return $new->value("\\set lsn $lsn\n$complete") eq 't' });
	$new->set(default_transaction_read_only => 'off');
	$new->wait_up;
	is($new->try($resume)->{sqlstate}, '', "$name: the cutover succeeds");
	my $charges = $old->value('SELECT count(*) FROM charge');
	$old->stop_relay('postgres');
	$old->stop;
	$new->{plain} ? $new->start_relay('postgres') : $new->set('idem.databases' => 'postgres');

	goes_on($new, $name, $charges, $open);
	$new->stop_relay('postgres');
	$new->stop;
	unlike(slurp_file($new->logfile), qr/ERROR: +(?:cannot |duplicate key)/, "$name: replication has never failed");
	return;
}

sub owner { my ($node) = @_; return $node->value(q{SELECT nspowner::regrole FROM pg_namespace WHERE nspname = 'idem'}) }

# Payments with new keys, and retries of earlier ones.
sub start_load
{
	my ($old, $topic) = @_;

	append_to_file("$folder/$topic.sql", "\\set key random(1, 5000)\nSELECT pay(:key, '$topic');\n");
	return IPC::Run::start([ qw(setpriv --pdeathsig KILL pgbench -n -c 2 -R 50 -T 1800 -f), "$folder/$topic.sql", $old->connstr('postgres') ]);
}

sub stop_load
{
	my ($old, $load) = @_;

	$load->kill_kill;
	return wait_until('the applications have stopped',
		sub { return !$old->value(q{SELECT count(*) FROM pg_stat_activity WHERE query LIKE 'SELECT pay(%'}) });
}

sub wait_more_charges
{
	my ($new) = @_;
	my $before = $new->value('SELECT count(*) FROM charge');

	return wait_until('new charges are replicated', sub { return $new->value('SELECT count(*) FROM charge') >= $before + 20 });
}

# Each of these has a trigger or a table of its own, which could stop the replication.
sub change_every_kind_of_row
{
	my ($old, $topic) = @_;

	$old->value($_) foreach "INSERT INTO idem.topic (topic) VALUES ('$topic')",
	  q{INSERT INTO idem.outbox (topic, parked_at) VALUES ('parked', now())},
	  q{UPDATE idem.outbox SET attempts = 1 WHERE topic = 'parked'},
	  q{DELETE FROM idem.outbox WHERE topic = 'parked'},
	  q{SELECT inbox_fail('wallet', 't', 0, 0, 'bad', max_attempts => 2) FROM generate_series(1, 2)},
	  q{INSERT INTO idem.outbox (topic, slot, created_at, published_at)
		VALUES ('expired', (idem.outbox_slot() + 54) % 64, now() - interval '10 d', now() - interval '10 d')},
	  q{SELECT inbox_apply('old', idem_uuid7()); UPDATE idem.inbox SET applied_at = now() - interval '30 d' WHERE consumer = 'old'},
	  'CALL idem_sweep()';
	return;
}

sub goes_on
{
	my ($new, $name, $charges, $open) = @_;

	is($new->value("SELECT pay(key, '$name'), inbox_apply('wallet', key), count(*) FROM charge GROUP BY 1, 2"),
		"REPLAY|f|$charges", "$name: every key and message of the old server is known");
	is($new->value("SELECT status FROM idem_complete(1, 'open', $open, 201, '')"), 201, "$name: an open attempt completes");
	$new->value("SELECT count(pay(n, '$name')) FROM generate_series(5001, 5020) AS n");
	$charges += 20;
	is($new->value('SELECT count(DISTINCT key), count(*) FROM charge'), "$charges|$charges", "$name: no key has run twice");

	$kafka->create_topic("$name.late", 2);
	$new->wait_published;
	delivered_ok(compare($new, $kafka, $name), "$name, events", rows => $charges, published => $charges, repeats => $charges);
	delivered_ok(compare($new, $kafka, "$name.late"), "$name, events that waited", rows => $charges, published => $charges);
	return;
}

# Recent minor releases put the option pg_attver on every column, and an earlier one of the new major refuses it.
sub refuses_attver
{
	my ($new) = @_;
	my (undef, undef, $error) =
	  $new->psql('postgres', 'CREATE TEMP TABLE probe (a integer); ALTER TABLE probe ALTER a SET (pg_attver = 1)');

	return $error =~ /unrecognized parameter "pg_attver"/;
}

# Steps 1 and 2.
sub new_with_schema
{
	my ($old, $name) = @_;
	my $new = Idem::Cluster->start_new("${name}_new", kafka => $kafka, extension => 0, conf => $conf . $idle);

	IPC::Run::run([ 'pg_dump', '--schema-only', '--no-publications', $old->connstr('postgres') ], '>', \my $schema) or die 'pg_dump failed';
	$schema =~ s/^ALTER .* SET \(pg_attver=[^,)]+\);\n//gm if refuses_attver($new);
	$new->safe_psql('postgres', qq{CREATE ROLE "idem relay" LOGIN;\n$schema});
	return $new;
}

sub subscribe
{
	my ($new, $connection, $before) = @_;

	$new->safe_psql('postgres', $before . $subscribe, extra_params => [ '-v', "old=$connection" ]);
	return $new;
}

sub subscribe_as_superuser
{
	my ($old, $name) = @_;

	return subscribe(new_with_schema($old, $name), $old->connstr('postgres'), '');
}

# As on a managed service: a role that is no superuser, and a member of the owner.  Before 16, only a superuser can subscribe.
sub subscribe_as_admin
{
	my ($old, $name) = @_;
	my $new = new_with_schema($old, $name);
	my $become_admin = '';

	$_->value(q{CREATE ROLE admin LOGIN REPLICATION PASSWORD 'secret' IN ROLE } . owner($_)) foreach $old, $new;
	my $rules = slurp_file($old->data_dir . '/pg_hba.conf');
	unlink $old->data_dir . '/pg_hba.conf';
	$old->append_conf('pg_hba.conf', "local all admin scram-sha-256\n$rules");
	$old->reload;
	$old->wait_up;
	if ($new->value('SHOW server_version_num') >= 160_000)
	{
		$become_admin = "GRANT pg_create_subscription TO admin; GRANT CREATE ON DATABASE postgres TO admin; SET ROLE admin;\n";
	}
	return subscribe($new, $old->connstr('postgres') . ' user=admin password=secret', $become_admin);
}

# Blue/green: a physical copy is upgraded, and then follows the slot that was made when it was taken.
sub copy_and_subscribe_read_only
{
	my ($old, $name) = @_;
	my $old_bin = $ENV{IDEM_OLD_SERVER} ? "$ENV{IDEM_OLD_SERVER}/bin" : (split /:/, $ENV{PATH})[0];
	my $copy = Idem::Cluster->new("${name}_copy", install_path => $ENV{IDEM_OLD_SERVER});
	my $new = Idem::Cluster->start_new("${name}_new", kafka => $kafka, extension => 0, conf => $conf . $idle);

	# nothing may change between the slot and the copy, so the relay has to be done
	wait_until('the events are published', sub { return !$old->value("SELECT count(*) FROM idem.outbox WHERE topic = '$name' AND published_at IS NULL") });
	$old->stop_relay('postgres');
	$old->value(q{SELECT pg_create_logical_replication_slot('upgrade', 'pgoutput')});
	$old->backup('b');
	$old->start_relay('postgres');
	$copy->init_from_backup($old, 'b');
	$copy->append_conf('postgresql.conf', $idle);
	$copy->start;
	$copy->value('DROP PUBLICATION upgrade');
	$copy->safe_psql('postgres', slurp_file('test/platforms/clear-attver.sql')) if refuses_attver($new);
	$copy->stop;

	$new->value('DROP ROLE IF EXISTS idem_owner');
	my $checksums_differ = $new->value('SHOW data_checksums') ne $old->value('SHOW data_checksums');
	$new->stop;
	system_or_bail('pg_checksums', '--disable', '--no-sync', $new->data_dir) if $checksums_differ;
	my $said;
	IPC::Run::run(
		[
			'pg_upgrade', '--no-sync', '-d', $copy->data_dir, '-D', $new->data_dir, '-b', $old_bin,
			'-s', $new->host, '-p', $copy->port, '-P', $new->port
		],
		'>&', \$said, init => sub { chdir $folder or die "$folder: $!" }) or die "pg_upgrade failed: $said";
	$new->start;
	$new->safe_psql('postgres', $subscribe =~ s/;$/ WITH (copy_data = false, create_slot = false, enabled = false);/r,
		extra_params => [ '-v', 'old=' . $old->connstr('postgres') ]);
	$new->set(default_transaction_read_only => 'on');
	$new->restart;
	$new->value('SET default_transaction_read_only = off; ALTER SUBSCRIPTION upgrade ENABLE');
	return $new;
}
