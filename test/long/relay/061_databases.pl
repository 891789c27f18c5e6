# Databases come and go under a running server: each with the extension is published, however few workers
# there may be, and no worker is in the way of a statement that needs a database for itself.
#
# needs: kafka alone
# forms: extension:long

use strict;
use warnings FATAL => 'all';

use PostgreSQL::Test::Utils;
use Test::More;

use Idem::Cluster;
use Idem::Consumer;
use Idem::Kafka;
use Idem::Readme;
use Idem::Wait;

# After DROP DATABASE and SET TABLESPACE, PostgreSQL deletes the files one by one, which takes 2 seconds on some disks.
use constant PATIENCE => 3;

use constant TENANTS => $ENV{IDEM_LONG} ? 100 : 8;

my $kafka = Idem::Kafka->new;
$kafka->create_topics([ 't', 'history' ], 1);
my $node = Idem::Cluster->start_new('main', databases => '*', conf => "idem.max_workers = 2\nmax_connections = 150\n");

# The databases that have workers now.
my ($relays) = blocks('Many databases', 'sql');
sub workers { return join ' ', sort $node->value($relays) =~ /^(.+)\|/mg }

# ---- tenants made from a template ----

$node->value('CREATE DATABASE shape IS_TEMPLATE true');
$node->value('CREATE EXTENSION idem', 'shape');
$node->leave('shape');
unlike(workers(), qr/shape/, 'a template has no worker');
# The launcher looks each minute in any case, since CREATE EXTENSION has called it.
$node->value('ALTER DATABASE shape IS_TEMPLATE false');
in_time_ok(seconds_of(sub { wait_until('it has one', sub { my $seen = workers(); return (scalar($seen =~ /shape/), $seen) }) }), 20, 'it gets one when it is a template no more');
$node->value('ALTER DATABASE shape IS_TEMPLATE true');
wait_until('as a template again, it has none', sub { my $seen = workers(); return ($seen !~ /shape/, $seen) });
$node->set('idem.databases' => '');
my @tenants = map { "tenant_$_" } 1 .. TENANTS;
foreach my $tenant (@tenants)
{
	$node->value("CREATE DATABASE $tenant TEMPLATE shape");
	$node->value(q{BEGIN; SELECT outbox_emit('t', NULL, 'e', 'null'); ROLLBACK}, $tenant);
	$node->emit('t', key => $tenant, payload => '"1"', database => $tenant);
}
# What happened long before the database was made is no event of the template.
$node->value(q{INSERT INTO idem.outbox (topic, payload, created_at) VALUES ('history', '1', '2020-01-01')}, 'tenant_2');

# Each is looked into once, although no brokers are set.
$node->reset('idem.databases');
foreach my $tenant (@tenants)
{
	wait_until("a worker was in $tenant", sub { return $node->value('SELECT i.database = d.oid FROM idem.installation AS i, pg_database AS d WHERE datname = current_database()', $tenant) eq 't' });
}
$node->set('idem.kafka_brokers' => $kafka->brokers);
$node->wait_published($_) foreach @tenants;
pass('once there are brokers, each is published, also what was written before the first worker came');

# A clone of a database that has published events is another matter, also when these are gone.
$node->while_relay_held(sub { $node->value('TRUNCATE idem.outbox', 'tenant_1') }, 'tenant_1');
$node->leave('tenant_1');
$node->value('CREATE DATABASE heir TEMPLATE tenant_1');
wait_until('its relay is paused', sub { return $node->value(q{SELECT count(*) FROM idem.paused WHERE reason = 'clone'}, 'heir') });
$node->leave('heir');
$node->value('DROP DATABASE heir');

# ---- more databases than workers ----

foreach my $round (2 .. 3)
{
	$node->emit('t', key => $_, payload => qq{"$round"}, database => $_) foreach @tenants;
	$node->wait_published($_) foreach @tenants;
	cmp_ok(scalar(split / /, workers()), '<=', 2, "round $round: all are published, by two workers at most");
}
my %seen;
push @{ $seen{ $_->{key} } }, $_->{value} foreach read_topic($kafka, 't');
is_deeply(\%seen, { map { $_ => [ '"1"', '"2"', '"3"' ] } @tenants }, 'each event is there once, in order');

# One worker takes long for its first look into the outbox.  The other one always has something to do, since a
# topic is missing.
my $looker = $node->session('tenant_1');
$looker->query(q{SELECT pg_advisory_lock(7357, hashtext('relay-look'))});
$node->set('idem.test_points' => 'relay-look=wait');
$node->value(q{SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE backend_type = 'idem relay'});
$node->emit('t', key => 'tenant_1', payload => '"looked"', database => 'tenant_1');
my $looks = q{SELECT pid FROM pg_locks WHERE locktype = 'advisory' AND classid = 7357 AND NOT granted};
my $worker = wait_until('a worker looks into tenant_1', sub { return $node->value($looks) });
$node->emit('missing', payload => '0', database => 'tenant_2');
wait_until('another one has heard of the missing topic', sub { my $seen = $node->relay_status('tenant_2'); return ($seen->{state} eq 'retrying', $seen) });
my $since = $node->value('SELECT since FROM idem.stopped_topics', 'tenant_2');

# While databases wait, the launcher looks at them many times a second, and sleeps in between.
my $launcher = $node->value(q{SELECT pid FROM pg_stat_activity WHERE backend_type = 'idem launcher'});
sub sleeps { return slurp_file("/proc/$launcher/status") =~ /^voluntary_ctxt_switches:\s+(\d+)/m ? $1 : 0 }

my @waiting = map { "tenant_$_" } 6, 3, 8, 5;
foreach my $tenant (@waiting)
{
	$node->emit('t', key => $tenant, payload => '"turn"', database => $tenant);
	my $sleeps = sleeps();
	wait_until("the launcher knows that $tenant waits", sub { return sleeps() > $sleeps + 3 });
}
in_time_ok(seconds_of(sub { $node->wait_published($_) foreach @waiting }), 8, 'a worker that only waits to try again does not keep its place');
is_deeply([ map { $_->{key} } grep { $_->{value} eq '"turn"' } read_topic($kafka, 't') ], \@waiting, 'databases get the place of one that waits for its topic, and the event that has waited longest goes first');
is($node->value($looks), $worker, 'a worker that still looks keeps its place');
is($node->value('SELECT since FROM idem.stopped_topics', 'tenant_2'), $since, 'the view tells since when the topic is missing, however many workers have come and gone');
$looker->quit;
$node->reset('idem.test_points');
$kafka->create_topic('missing', 1);
$node->wait_published($_) foreach 'tenant_1', 'tenant_2';
pass('and those come back to it');

# ---- more databases than workers, and none can publish ----

# Each database tells why not, also while its worker has given its place away.
my $file = PostgreSQL::Test::Utils::tempdir() . '/kafka.conf';
append_to_file("$file.crt", "no certificate\n");
append_to_file($file, "security.protocol=ssl\nssl.ca.location=$file.crt\n");
chmod 0600, $file or die;
my @stuck = map { "tenant_$_" } 1 .. 5;
my @states = (('misconfigured') x 4, 'paused');
$node->value('SELECT idem_pause()', $stuck[4]);
$node->set('idem.kafka_config_file' => $file);
$node->value(q{SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE backend_type = 'idem relay'});
$node->emit('t', key => $_, payload => '"stuck"', database => $_) foreach @stuck;
wait_until('all databases tell it, most of them without a worker', sub {
	my @seen = map { $node->relay_status($_) } @stuck;
	return ((grep { $_->{pid} eq '' } @seen) >= 3 && "@states" eq join(' ', map { $_->{state} } @seen), join ' ', map { "$_->{state} $_->{pid}" } @seen);
});
foreach my $i (0 .. $#stuck)
{
	like($node->try('SELECT idem_health()', $stuck[$i])->{error}, qr/events wait to be published, and the relay is in state "$states[$i]"/, "$stuck[$i]: idem_health() is an error at once");
}
$node->reset('idem.kafka_config_file');
$node->value('SELECT idem_resume()', $stuck[4]);
$node->wait_published($_) foreach @stuck;
pass('after a reload all are published');

# ---- statements that need a database for themselves ----

# Leaves Kafka frozen, unless the worker has just given its place to another database: its successor can send nothing.
sub put_in_flight
{
	my ($name, $database) = @_;

	$node->emit('t', payload => '"before"', database => $database);
	$node->wait_published($database);
	$kafka->freeze;
	$node->emit('t', payload => qq{"$name"}, database => $database);
	my $status = wait_until("$name: the worker has tried to send", sub {
		my $seen = $node->relay_status($database);
		return (($seen->{in_flight} || $seen->{state} eq 'waiting for broker') && $seen, $seen);
	});
	$kafka->thaw unless $status->{in_flight};
	return ($status->{in_flight}, $status);
}

# Runs one while the worker has events in flight that Kafka does not acknowledge.
sub alone
{
	my ($name, $database, $sql) = @_;

	wait_until("$name: an event is in flight", sub { return put_in_flight($name, $database) });
	$node->leave($database);
	$node->value('CHECKPOINT') if $ENV{IDEM_LONG};	# so that little is left to write
	my $answer;
	in_time_ok(seconds_of(sub { $answer = $node->try($sql) }), PATIENCE, "$name does not wait");
	is($answer->{error}, '', "$name succeeds");
	$kafka->thaw;
	return;
}

alone('RENAME', 'tenant_1', 'ALTER DATABASE tenant_1 RENAME TO renamed');
alone('TEMPLATE', 'tenant_2', 'CREATE DATABASE copied TEMPLATE tenant_2');
alone('DROP', 'tenant_3', 'DROP DATABASE tenant_3');
my $folder = PostgreSQL::Test::Utils::tempdir();
$node->value("CREATE TABLESPACE other LOCATION '$folder'");
alone('TABLESPACE', 'tenant_4', 'ALTER DATABASE tenant_4 SET TABLESPACE other');
$node->wait_published($_) foreach 'renamed', 'tenant_2', 'tenant_4';
pass('what waited is published afterwards');

# The session that has prepared such a statement may be gone when another one commits it.
(delete $node->{kept}{renamed})->quit;
$node->safe_psql('postgres', q{BEGIN; ALTER DATABASE renamed RENAME TO prepared; PREPARE TRANSACTION 'rename'});
$node->safe_psql('postgres', q{COMMIT PREPARED 'rename'});
$node->emit('t', payload => '"prepared"', database => 'prepared');
$node->wait_published('prepared');
pass('after a RENAME that was prepared, events are published');
(delete $node->{kept}{prepared})->quit;
$node->value('ALTER DATABASE prepared RENAME TO renamed');

# Who may not do it doesn't stop the events of others.
$node->emit('t', payload => '1', database => 'tenant_5');
$node->wait_published('tenant_5');
$worker = $node->relay_status('tenant_5')->{pid};
$node->value('CREATE ROLE nobody LOGIN CREATEDB');
my $nobody = Idem::Session->new($node->connstr('postgres') . ' user=nobody');
is($nobody->try($_)->{sqlstate}, '42501', "refused: $_")
  foreach 'DROP DATABASE tenant_5', 'ALTER DATABASE tenant_5 RENAME TO mine', 'CREATE DATABASE mine TEMPLATE tenant_5';
$nobody->quit;
is($node->relay_status('tenant_5')->{pid}, $worker, 'the worker has stayed');

# ---- which databases ----

my $before = -s $node->logfile;
$node->value(q{ALTER SYSTEM SET idem.databases = 'postgres, tenant_6, absent'});
$node->reload;
wait_until('only those of the list have workers',
	sub { my $seen = workers(); return ($seen !~ /tenant_[^6]|renamed|copied/, $seen) });
$node->emit('t', payload => '"left out"', database => 'tenant_5');
$node->emit('t', payload => '"chosen"', database => 'tenant_6');
$node->wait_published('tenant_6');
is($node->value('SELECT count(*) FROM idem.outbox WHERE published_at IS NULL', 'tenant_5'), 1, 'a database that is not in the list is not published');
is($node->relay_status('tenant_5')->{state}, 'not enabled', 'and its view says why');
$node->reload foreach 1 .. 2;
$node->value('CREATE DATABASE another');
is(scalar(() = slurp_file($node->logfile, $before) =~ /"absent" of idem.databases does not exist/g), 1, 'a name that does not exist gives one line in the log');
$node->reset('idem.databases');
$node->wait_published('tenant_5');
pass('back in the list, it is published');

# ---- the launcher ----

$node->value("SELECT pg_terminate_backend($launcher)");
wait_until('another launcher is there', sub { return $node->value(qq{SELECT count(*) FROM pg_stat_activity WHERE backend_type = 'idem launcher' AND pid <> $launcher}) });
$node->emit('t', key => $_, payload => '"after"', database => $_) foreach 'tenant_6', 'tenant_7', 'tenant_8', 'renamed';
$node->wait_published($_) foreach 'tenant_6', 'tenant_7', 'tenant_8', 'renamed';
is(scalar(grep { $_->{value} eq '"after"' } read_topic($kafka, 't')), 4, 'after the end of the launcher each event is published once');

# ---- more databases than workers, and only events that Kafka refuses ----

my @refused = map { "tenant_$_" } 6 .. 8;
my $begun = time;
my %starts;

# Notes which workers there are now.  Each stays for some seconds, so this sees them all.
# PostgreSQL 18 shows a worker before it has its database.
sub count_starts
{
	my $query = q{SELECT datname, pid FROM pg_stat_activity WHERE backend_type = 'idem relay' AND datname IS NOT NULL};

	$starts{ $_->{datname} }{ $_->{pid} } = 1 foreach $node->rows($query);
	return;
}

$node->emit('absent', key => $_, payload => '"refused"', database => $_) foreach @refused;
my $called = wait_until('a database waits without a worker, and without asking for one', sub {
	count_starts();
	my %seen = map { $_ => $node->relay_status($_) } @refused;
	my ($found) = grep { $seen{$_}{state} eq 'retrying' && $seen{$_}{pid} eq '' } @refused;
	return ($found, join ' ', map { $_->{state} } values %seen);
});
like($node->relay_status($called)->{last_error}, qr/absent/, 'and still has the reason');
like($node->value(q{SELECT outbox_emit('t', 'new', 'e', '"new"'); SELECT hint IS NULL OR hint !~ 'tries again in about a minute' FROM idem.relay_status}, $called), qr/\nt$/, 'a new event asks for one at once');
wait_until('which publishes it', sub { return $node->value(q{SELECT count(*) FROM idem.outbox WHERE partition_key = 'new' AND published_at IS NOT NULL}, $called) });

# ---- the daily sweep ----

# In one database, a trigger of a table that refers to idem takes as long as it likes.
my $holder = $node->session('tenant_6');
$holder->query('SELECT pg_advisory_lock(1)');
$node->value($_, 'tenant_6') foreach
	'CREATE TABLE payment (principal_id text, idempotency_key text, FOREIGN KEY (principal_id, idempotency_key) REFERENCES idem.idempotency ON DELETE SET NULL)',
	q{CREATE FUNCTION stay() RETURNS trigger LANGUAGE plpgsql SET lock_timeout = 0 AS 'BEGIN PERFORM pg_advisory_lock(1); RETURN new; END'},
	'CREATE TRIGGER stay BEFORE UPDATE ON payment FOR EACH ROW EXECUTE FUNCTION stay()',
	q{SELECT idem_try_insert('p', 'k', sha256('1'))},
	q{INSERT INTO payment VALUES ('p', 'k')},
	q{UPDATE idem.idempotency SET expires_at = '2000-01-01', sweep_at = '2000-01-01'};
$node->value(q{ALTER SYSTEM SET idem.test_longest_sweep = '5s'});

# Behind the end of the launcher, which could fall into that very minute.  10 seconds are for the reload.
$node->value('ALTER SYSTEM SET log_timezone = UTC');
$node->set('idem.retention_at' => $node->value(q{SELECT to_char((now() + interval '70 s') AT TIME ZONE 'UTC', 'HH24:MI')}));

sub swept { return map { /"(.*)"/ } slurp_file($node->logfile) =~ /idem sweep of database (".*?") removed/g }

wait_until('all databases with the extension were swept', sub { count_starts(); my %seen = map { $_ => 1 } swept(); return ($seen{postgres} && $seen{tenant_8}, join ' ', keys %seen) });
is(scalar(grep { $_ eq 'tenant_8' } swept()), 1, 'each once');

$holder->quit;

# Meanwhile, each pause before another worker was twice as long as the one before: 2, 4, 8 ... seconds.
foreach my $tenant (grep { $_ ne $called } @refused)
{
	cmp_ok(2**keys(%{ $starts{$tenant} }) - 2, '<=', time - $begun + 1, "$tenant: its worker is started ever more rarely");
}
$kafka->create_topic('absent', 1);
if (!$ENV{IDEM_LONG})	# else it takes a minute at most
{
	$node->emit('t', payload => '"now"', database => $_) foreach @refused;
}
$node->wait_published($_) foreach @refused;
pass('once the topic is there, the events are published');

$node->stop;
done_testing;
