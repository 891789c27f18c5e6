# idem beside a DBA's tools and settings: dumps, migration tools, ALTER TABLE, database defaults and memory limits.
#
# forms: extension:long

use strict;
use warnings FATAL => 'all';

use PostgreSQL::Test::Utils;
use Test::More;

use Idem::Cluster;
use Idem::Readme;

my $node = Idem::Cluster->start_new('main', extension => 0, conf => "fsync = off\n");
my $session = $node->session;

sub claim { my ($key, $more) = @_; $more //= ''; return "idem_try_insert('p', '$key', sha256('1')$more)" }
sub complete { my ($key, $answer) = @_; return "SELECT length(body) FROM idem_complete('p', '$key', (SELECT attempt FROM @{[ claim($key) ]}), 201, $answer)" }

# ---- a schema that a migration tool has made ----

$session->query('CREATE ROLE own LOGIN; CREATE ROLE shop_backup LOGIN; ALTER DATABASE postgres OWNER TO own');
$session->query('CREATE SCHEMA idem; GRANT CREATE ON SCHEMA idem TO own; CREATE TABLE idem.mine ()');
is($session->try('CREATE EXTENSION idem')->{sqlstate}, '42P06', 'a schema with a table is refused');
$session->query('DROP TABLE idem.mine; CREATE EXTENSION idem');
is($session->query(q{SELECT has_schema_privilege('own', 'idem', 'CREATE')}), 'f', 'an empty one is adopted without its grants');

# ---- backups ----

my $dump = PostgreSQL::Test::Utils::tempdir . '/dump';
$session->query(complete('paid', q{'{}'::jsonb}));
my $event = $node->emit('t');
$session->query(q{SELECT idem.grant_rights('backup', 'shop_backup')});
$node->command_like([qw(pg_dump -U own --schema-only postgres)], qr/CREATE EXTENSION IF NOT EXISTS idem/, 'the owner dumps the schema');
is($session->query(q{SELECT has_table_privilege('own', 'idem.idempotency', 'SELECT'), has_table_privilege('shop_backup', 'idem.hash_key', 'SELECT')}),
	'f|f', 'the owner reads no records, and the backup role no secrets');
my @commands = join('', blocks('Dump and restore')) =~ /^    (pg_dump -U shop_backup .*) -f shop.dump shop$/mg;
is(scalar @commands, 2, 'the manual has two commands');
foreach my $i (keys @commands)
{
	$node->command_ok([ split(' ', $commands[$i]), '-f', $dump, 'postgres' ], $commands[$i]);
	$session->query("CREATE DATABASE restored$i");
	$node->safe_psql("restored$i", 'DROP SCHEMA public') if $commands[$i] =~ /-n public/;
	$node->command_ok([ 'pg_restore', '-1', '-d', "restored$i", $dump ], 'it is restored');
	is($node->safe_psql("restored$i", 'SELECT outcome, event_id FROM idem.outbox, ' . claim('paid')), "REPLAY|$event", 'with record and event');
}

# ---- changes of tables ----

is($session->try("ALTER $_")->{sqlstate}, '0A000', "refused: $_")
  foreach 'TABLE idem.idempotency SET UNLOGGED', 'SEQUENCE idem.attempt SET UNLOGGED', 'TABLE idem.outbox_seq SET UNLOGGED',
  'TABLE idem.idempotency ALTER response_body SET STORAGE PLAIN', 'TABLE idem.inbox_64 REPLICA IDENTITY NOTHING',
  'TABLE idem.inbox_forgotten REPLICA IDENTITY DEFAULT';
is($session->query(q{ALTER SEQUENCE idem.attempt RESTART 1000; SELECT nextval('idem.attempt')}), 1000, 'a sequence can be advanced');
like($session->try($_)->{error}, qr/HINT: .*-C idem/, 'a statement of pg_repack gets its hint')
  foreach 'CREATE INDEX index_123 ON idem.idempotency (operation)',
  'CREATE TRIGGER repack_trigger AFTER UPDATE ON idem.hash_key FOR EACH ROW EXECUTE FUNCTION suppress_redundant_updates_trigger()';

# ---- mistaken values ----

like($session->try("ALTER DATABASE restored0 SET idem.$_")->{error}, qr/WARNING: .* is only \d+ mi/, "a warning for $_")
  foreach 'event_retention = 30', 'inbox_retention = 60', 'record_retention = 72', 'record_retention = 180',
  'lease = 30';
is($session->try("ALTER DATABASE restored0 SET idem.$_")->{error}, '', "none for $_") foreach q{inbox_retention = '30d'}, 'event_retention = -1';
is($node->try('SELECT 1', 'restored0')->{error}, '', 'none for a session that inherits the values');
like($session->try(q{ALTER SYSTEM SET idem.databases = 'sh*'})->{error}, qr/WARNING: .*not as a pattern/, 'a warning for a pattern');
$session->query('ALTER SYSTEM RESET idem.databases');

# ---- memory: the long form has the default limit, under a cap of 1 GB ----

my $megabytes = $ENV{IDEM_LONG} ? 256 : 1;
if ($ENV{IDEM_LONG}) { system_or_bail('prlimit', '--data=' . 2**30, '--pid', $session->query('SELECT pg_backend_pid()')) }
else { $session->query(q{SET idem.max_input_bytes = '1MB'}) }

sub list { my ($element, $count) = @_; return "('[' || repeat('$element,', $count * $megabytes - 1) || '$element]')" }
sub hash { my ($list) = @_; return qq{SELECT idem_request_hash('POST', '/', '{"a":1,"b":' || $list || '}', include => '{a}')} }

# A jsonb array with 131,074 bytes of text for each element.  In the long form, exponents would reach their own limit.
sub inflating
{
	my ($count) = @_;

	return list('1e131071', $count) . '::jsonb' unless $ENV{IDEM_LONG};
	return "(SELECT jsonb_agg(repeat(chr(1), 21845)) FROM generate_series(1, $count * $megabytes))";
}

my $too_large = inflating(9);
my %large = (
	answer => complete('answer', $too_large),
	context => 'SELECT outcome FROM ' . claim('context', ", context => $too_large"),
	headers => complete('headers', "'x'::text, (SELECT jsonb_build_object(repeat('h', 100000), " . list('"v"', 11) . '::jsonb))'),
	hash => hash(list(0, 26_000)));
like($session->try($large{$_})->{error}, qr/54000.*idem.max_input_bytes/s, "too large: $_") foreach sort keys %large;
is($session->try("SELECT idem_resolve('p', 'paid', 'done', '{}', 201, $too_large)")->{sqlstate}, '54000', "too large: an operator's answer");
is($session->query('SELECT count(*) FROM idem.idempotency'), 1, 'none has left a record');
is($session->query(hash(list(@$_))), $session->query(hash(q{'0'})), "below the limit: a list of $_->[0]")
  foreach [ 0, 15_000 ], [ '"\\",,,,,,,,,,,,,,,,"', 4000 ];
is($session->query(complete('sent', inflating(6))), 6 * $megabytes * 131_074, 'an answer below the limit is sent whole');
unless ($ENV{IDEM_LONG})
{
	is($session->try(complete('pairs', "'x'::text, " . list('["h","v"]', 9000) . '::jsonb'))->{sqlstate}, '54000', 'too large: header pairs');
	is($session->try(q{SELECT idem_request_hash('POST', '/', } . list('null', 26_000) . q{::jsonb, exclude => '{/0}')})->{sqlstate}, '54000', 'too large: a jsonb body');
	$session->query(q{SET idem.max_input_bytes = '2MB'});
	is($session->try($large{$_})->{sqlstate}, '', "with a higher limit: $_") foreach sort keys %large;
	$session->query(q{SET idem.max_input_bytes = '64kB'});
	is($session->query('SELECT outcome FROM ' . claim('headers')), 'REPLAY', 'stored rows have no limit');
}

# ---- defaults of the database ----

$session->query(q{CREATE FUNCTION test_sweep() RETURNS void AS 'idem' LANGUAGE C});
$session->query("SELECT idem.grant_rights('$_', 'own')") foreach qw(application consumer);
$session->query("ALTER DATABASE postgres SET $_")
  foreach 'default_transaction_read_only = on', 'default_transaction_isolation = serializable', 'default_transaction_deferrable = on',
  'role = own', q{search_path = ''}, 'row_security = off', 'DateStyle = German', 'IntervalStyle = sql_standard',
  'standard_conforming_strings = off', 'session_replication_role = replica', 'exit_on_error = on', 'bytea_output = escape';
$node->safe_psql('postgres', q{BEGIN READ WRITE;
	SELECT public.idem_complete('p', 'short', attempt, 201, '{}'::jsonb, retention => '1 ms') FROM public.idem_try_insert('p', 'short', sha256('1'));
	SELECT public.inbox_fail('c', 't', 0, 1, 'bad', value => '{"card" : "4711"}', max_attempts => 1, mask => '{card}');
	COMMIT});
unlike($session->query(q{SELECT convert_from(value, 'UTF8') FROM idem.dead_letter}), qr/^$|4711/, 'a dead letter is stored and masked');
$session->query("ALTER DATABASE postgres SET ${_}_timeout = 1") foreach qw(statement idle_session idle_in_transaction_session);
$session->query(q{INSERT INTO idem.outbox (topic, slot, published_at)
	VALUES ('t', (extract(epoch FROM now())::bigint / 86400 - 5) % 64, now() - interval '5 days')});
$session->query('SELECT test_sweep()');
is($session->query('SELECT event_id FROM idem.outbox'), $event, 'the daily sweep removes the expired event');
is($session->query(q{SELECT count(*) FROM idem.idempotency WHERE idempotency_key = 'short'}), 0, 'and the expired record');

done_testing();
