# A relay that is paused publishes nothing until idem_resume() is called: by an operator, in a
# copy of a database, and where the outbox has events of another server.  Then a key's events
# come in their order.
#
# needs: kafka
# forms: extension plain

use strict;
use warnings FATAL => 'all';

use PostgreSQL::Test::Utils;
use Test::More;

use Idem::Cluster;
use Idem::Consumer;
use Idem::Kafka;
use Idem::Session;
use Idem::Wait;

my $kafka = Idem::Kafka->new;
my $folder = PostgreSQL::Test::Utils::tempdir;
my @copies = qw(plain parallel clone);
$kafka->create_topics([ qw(operator outage upgrade), @copies ], 1);
my $node = Idem::Cluster->start_new('main', kafka => $kafka, databases => join(',', 'postgres', @copies),
	conf => "wal_level = logical\nmax_wal_senders = 10\nmax_replication_slots = 10\nmax_worker_processes = 20\n");
$node->wait_state('running');

sub values_read { return join ' ', map { $_->{value} } read_topic($kafka, $_[0]) }

# The reason in the view, once the worker has noticed as well.
sub reason
{
	my ($on, $database) = @_;

	wait_until("the relay of database $database is paused",
		sub { my $log = slurp_file($on->logfile); return (scalar(() = $log =~ /publishing is paused in database "$database"/g), substr($log, -500)) });
	my ($seen) = $on->rows('SELECT state, hint, reason FROM idem.relay_status', $database);
	is($seen->{state}, 'paused', "$seen->{reason}: the view says that the relay is paused");
	like($seen->{hint}, qr/SELECT idem_resume\(\)\.$/, "$seen->{reason}: and how it goes on");
	is($seen->{hint} =~ /open calls, and consumers/ ? 1 : 0, $seen->{reason} =~ /^(\w+ copy|clone)/ ? 1 : 0,
		"$seen->{reason}: only a copy is warned of its calls and consumers");
	return $seen->{reason};
}

# ---- an operator ----

$node->value(q{CREATE ROLE dana LOGIN; SELECT idem.grant_rights('operator', 'dana')});
my $dana = Idem::Session->new($node->connstr('postgres') . ' user=dana');
$node->emit('operator', key => 'k', payload => 1);
$node->wait_published;
$dana->query(q{SELECT idem_pause(reason => 'Kafka moves')});
is($node->value('SELECT state, reason FROM idem.relay_status'), 'paused|operator: Kafka moves', 'the view says at once what an operator did');
$node->emit('operator', key => 'k', payload => 2);
is(reason($node, 'postgres'), 'operator: Kafka moves', 'so it does later');
$node->value(q{SELECT pg_terminate_backend(pid) FROM idem.relay_status});
$node->wait_new_worker(0);
$node->emit('operator', key => 'k', payload => 3);
is($node->value('SELECT count(*) FROM idem.outbox WHERE published_at IS NULL'), 2, 'another worker is paused, too');
$dana->query('SELECT idem_resume()');
$node->wait_published;
is(values_read('operator'), '1 2 3', 'told to go on, it publishes all, in order');

# What librdkafka has and could not send does not go out during the pause.
$node->emit('outage', key => 'k', payload => 0);
$node->wait_published;
$kafka->freeze;
$node->emit('outage', key => 'k', payload => 1);
wait_until('the event is in flight', sub { return $node->relay_status->{in_flight} });
my $worker = $node->relay_status->{pid};
$dana->query('SELECT idem_pause()');
$node->wait_new_worker($worker);
$kafka->thaw;
$node->emit('outage', key => 'k', payload => 2);
is($node->value('SELECT reason, in_flight FROM idem.relay_status'), 'operator|0', 'nothing is in flight while the relay is paused');
$dana->query('SELECT idem_resume()');
$node->wait_published;
like(values_read('outage'), qr/^0 (1 )+2$/, 'then both events come');
$dana->quit;

# ---- copies ----

# Events of yesterday and today wait; yesterday's leaf takes longest to restore.
sub fill
{
	my ($topic) = @_;

	$node->value(<<"EOF_SQL", 'production');
TRUNCATE idem.outbox;
INSERT INTO idem.outbox (topic, partition_key, payload, slot) SELECT '$topic', 'k' || i % 5, to_jsonb(i), (idem.outbox_slot() + 63) % 64 FROM generate_series(1, 3000) AS i;
INSERT INTO idem.outbox (topic, partition_key, payload) SELECT '$topic', 'k' || i % 5, to_jsonb(i) FROM generate_series(3001, 3010) AS i;
EOF_SQL
	return;
}

# Each key's events in order, and all of them.
sub all_in_order
{
	my ($topic) = @_;
	my (%last, %seen);
	my $turned = 0;

	foreach my $record (read_topic($kafka, $topic))
	{
		next if $seen{ $record->{value} }++;
		$turned++ if $record->{value} < ($last{ $record->{key} } // 0);
		$last{ $record->{key} } = $record->{value};
	}
	is(scalar keys %seen, 3010, "$topic: all events came");
	is($turned, 0, "$topic: those of a key in their order");
	return;
}

sub restore_plain
{
	$node->command_ok([ 'pg_dump', '-f', "$folder/plain.sql", 'production' ], 'pg_dump, plain');
	$node->value('CREATE DATABASE plain');
	$node->command_ok([ 'psql', '-X', '-q', '-v', 'ON_ERROR_STOP=1', '-f', "$folder/plain.sql", 'plain' ], 'psql restores it');
	return;
}

# A relay begins as soon as the extension is there.
sub restore_parallel
{
	$node->command_ok([ 'pg_dump', '-Fd', '-f', "$folder/parallel", 'production' ], 'pg_dump, directory');
	$node->value('CREATE DATABASE parallel');
	$node->command_ok([ 'pg_restore', '--exit-on-error', '-j', 4, '-d', 'parallel', "$folder/parallel" ], 'pg_restore -j 4 restores it');
	return;
}

$node->value('CREATE DATABASE production');
$node->install('production');
my %copy = (
	plain => [ \&restore_plain, 'restored copy' ],
	parallel => [ \&restore_parallel, 'restored copy' ],
	clone => [ sub { $node->leave('production'); $node->value('CREATE DATABASE clone TEMPLATE production') }, 'clone' ]);
foreach my $database (@copies)
{
	fill($database);
	$copy{$database}[0]->();
	$node->start_relay($database);
	is(reason($node, $database), $copy{$database}[1], "$database: a copy is paused");
	is(values_read($database), '', "$database: it has published nothing");
	$node->value('SELECT idem_resume()', $database);
	$node->wait_published($database);
	all_in_order($database);
	is($node->value('SELECT count(*) FROM idem.installation', $database), 1, "$database: it is a database of its own now");
}

# From the first moment on, whichever table is loaded first.
SKIP:
{
	skip 'idem-relay does not start until a restore has created the triggers', 1 if $node->{plain};
	$node->value('CREATE DATABASE empty');
	$node->command_ok([ 'pg_dump', '--schema-only', '-f', "$folder/empty.sql", 'production' ], 'pg_dump, only the schema');
	$node->command_ok([ 'psql', '-X', '-q', '-v', 'ON_ERROR_STOP=1', '-f', "$folder/empty.sql", 'empty' ], 'psql restores it');
	is($node->value('SELECT state, reason FROM idem.relay_status', 'empty'), 'paused|restored copy', 'a restored database is paused before it has a row');
}

# ---- an upgrade by logical replication ----

# Three events of a key wait on the old server, which has claims in progress as well.
my $old = Idem::Cluster->start_new('old', preload => 0, conf => "wal_level = logical\nmax_wal_senders = 10\nmax_replication_slots = 10\n");
my $claim = q{FROM idem_try_insert('p', 'k', sha256('1'), lease => '1 ms')};
$old->value(q{SELECT setval('idem.outbox_seq', 1000), setval('idem.attempt', 1000)});
$old->emit('upgrade', key => 'k', payload => $_) foreach 1 .. 3;
my $attempt = $old->value("SELECT attempt $claim");
$old->value('CREATE PUBLICATION upgrade FOR TABLE idem.outbox, idem.idempotency WITH (publish_via_partition_root = true)');
my $new = Idem::Cluster->start_new('new', kafka => $kafka);
$new->wait_state('running');
$new->value("CREATE SUBSCRIPTION upgrade CONNECTION '" . $old->connstr . " dbname=postgres' PUBLICATION upgrade");
wait_until('all is replicated',
	sub { my $seen = $new->value(q{SELECT (SELECT count(*) FROM idem.outbox), (SELECT count(*) FROM idem.idempotency)}); return ($seen eq '3|1', $seen) });
is(reason($new, 'postgres'), 'sequence behind', 'the new server does not publish what the old one may');
$new->value('DROP SUBSCRIPTION upgrade');
$old->stop;

# The applications go on there before anybody has called idem_resume().
$new->emit('upgrade', key => 'k', payload => $_) foreach 4 .. 5;
my $refused = $new->try("SELECT attempt $claim");
is($refused->{sqlstate}, '55000', 'a record is not taken over with a number that could come again');
like($refused->{error}, qr/idem_resume/, 'and the error says what to do');
is(values_read('upgrade'), '', 'nothing is published');

# An attempt that fails leaves all as it was.  Here the one who resumes closes a circle of two sessions that wait.
my ($writer, $operator) = map { $new->session } 1 .. 2;
$writer->query(q{SET deadlock_timeout = '1h'; BEGIN; SELECT outbox_emit('upgrade', 'other', 'e', '0')});
$operator->query(q{SET deadlock_timeout = '10ms'; BEGIN; SELECT pg_advisory_xact_lock(1)});
$writer->send('SELECT pg_advisory_xact_lock(1)');
$new->wait_blocked($writer, 'the writer waits');
is($operator->try('SELECT idem_resume()')->{sqlstate}, '40P01', 'idem_resume() can be the victim of a deadlock');
$operator->query('ROLLBACK');
$writer->answer;
$writer->query('ROLLBACK');
$operator->query($_) foreach 'BEGIN', 'SELECT idem_resume()', 'ROLLBACK';
$_->quit foreach $writer, $operator;
is($new->value('SELECT state, reason FROM idem.relay_status'), 'paused|sequence behind', 'after it, and after a rollback, the relay is paused as before');
$new->value('SELECT idem_resume()');

# idem_resume() has set the sequence, and nobody has drawn a number since.
$new->{plain} ? $new->stop_relay('postgres') : $new->set('idem.databases' => '*');
$new->leave('postgres');
$new->value('CREATE DATABASE twin TEMPLATE postgres', 'template1');
$new->start_relay($_) foreach qw(postgres twin);
wait_until('a worker has looked into the clone', sub { return $new->value('SELECT (SELECT count(*) FROM idem.paused) + (SELECT count(*) FROM idem.installation AS i JOIN pg_database AS d ON d.oid = i.database WHERE datname = current_database())', 'twin') });
is($new->value('SELECT reason FROM idem.paused', 'twin'), 'clone', 'a clone that is made right after it is paused');

$new->emit('upgrade', key => 'k', payload => 6);
$new->wait_published;
is(values_read('upgrade'), '1 2 3 4 5 6', 'the events of both servers are published in order');
cmp_ok($new->value("SELECT attempt $claim"), '>', $attempt, 'attempts go on behind those of the old server');

$_->stop foreach $new, $node;
done_testing;
