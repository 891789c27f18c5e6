# A database keeps every row from the extension to the plain SQL install, through a dump, and back.
#
# forms: both

use strict;
use warnings FATAL => 'all';

use Cwd qw(getcwd);
use IPC::Run ();
use PostgreSQL::Test::Utils;
use Test::More;

use Idem::Cluster;
use Idem::Readme;

my $node = Idem::Cluster->start_new('main', plain => 1, extension => 0, conf => "fsync = off\n");
my $folder = PostgreSQL::Test::Utils::tempdir();
append_to_file("$folder/idem-plain.sql", $node->plain_sql);
symlink getcwd() . '/sql', "$folder/sql" or die "symlink: $!";
local @ENV{qw(PGHOST PGPORT)} = ($node->host, $node->port);

sub shop { my ($sql) = @_; return $node->safe_psql('shop', $sql) }

# What a command says if it fails, or ''.
sub failure
{
	my ($command) = @_;
	my $said;

	return IPC::Run::run([ 'sh', '-ec', "cd $folder; $command" ], '>&', \$said) ? '' : "failed: $said";
}

$node->value(slurp_file('test/releases/roles.sql') . 'CREATE ROLE shop_owner LOGIN; CREATE ROLE shop_backup LOGIN; CREATE DATABASE shop OWNER shop_owner');
shop(slurp_file('test/releases/0.2.0/dump.sql'));
my $open = shop(<<'END');
DROP TABLE finished, held; DROP EXTENSION citext;
ALTER DATABASE shop SET idem.record_retention = '30d';
SELECT FROM idem.hash_key_add('k');
SELECT FROM generate_series(1, 2) AS n, inbox_fail('c', 't', 0, n, 'failed', max_attempts => n);
INSERT INTO idem.topic_partitions VALUES ('t', 3, 6);
SELECT FROM inbox_start('c', 'g', 't', 0, 7, 0, 9);
INSERT INTO idem.inbox_forgotten SELECT 'old', idem.inbox_slot(id), id, id FROM idem_uuid7() AS id;
SELECT FROM idem_try_insert(1, 'paid', idem_request_hmac('k', 'POST', '/', '{"a": 1.0}')) AS c, idem_complete(1, 'paid', attempt, 201, 'receipt');
SELECT attempt FROM idem_try_insert(1, 'open', sha256(''), lease => '1 d')
END
my $repeat = <<'END';
SELECT outcome, body, inbox_apply('c', 'e'), outbox_emit('t', 'k', 'e', '{"a": 1}', once_key => 'moved'), idem.setting('record_retention')::interval = '30d'
FROM idem_try_insert(1, 'paid', idem_request_hmac('k', 'POST', '/', '{"a": 1}'))
END
shop($repeat);
my $repeated = shop($repeat);
like($repeated, qr/^REPLAY\|\S+\|f\|\S+\|t$/, 'a request, a message and an event are known');

my @tables = split /\n/, shop(q{SELECT relname FROM pg_class WHERE relnamespace = 'idem'::regnamespace AND relkind IN ('r', 'p') AND NOT relispartition AND relname <> 'installation'});
is(shop(join '', map { "SELECT '$_' WHERE NOT EXISTS (TABLE idem.$_);" } @tables), 'redo_check',
	'every table has rows, except the one that never has any');

sub rows
{
	return [ grep { !/moved to another form/ } split /\n/, shop(join '', map { "SELECT '$_', to_jsonb(t) - 'xid' FROM idem.$_ AS t ORDER BY 2;" } @tables) ];
}

sub keeps_all
{
	my ($what, $command) = @_;
	my $before = rows();

	is(failure($command), '', "$what: succeeds");
	is_deeply(rows(), $before, "$what: every row is there");
	is(shop($repeat), $repeated, "$what: repeats are recognized, and the retention is the same");
	is(shop("BEGIN; SELECT status FROM idem_complete(1, 'open', $open, 201, ''); ROLLBACK"), 201, "$what: an open attempt can complete");
	is(shop(<<"END"), "t\nt", "$what: new numbers are above the old ones");
SELECT attempt > (SELECT max(attempt) FROM idem.idempotency) FROM idem_try_insert(1, gen_random_uuid(), sha256(''));
INSERT INTO idem.outbox (topic) VALUES ('t') RETURNING seq > (SELECT max(seq) FROM idem.outbox)
END
	is(shop(q{SELECT state = 'paused' FROM idem.relay_status; SELECT FROM idem_resume(); SELECT state = 'paused' FROM idem.relay_status}),
		"t\nf", "$what: the relay is paused until idem_resume()");
	return;
}

sub refuses
{
	my ($command, $error) = @_;
	my $before = rows();

	like(failure($command), $error, "refused: $error");
	is_deeply(rows(), $before, 'and nothing is lost');
	return;
}

my ($to_plain, $to_extension) = split /\n/, (blocks('Move between the forms'))[0];
refuses($to_extension, qr/cannot be moved as asked/);
refuses($to_plain =~ s/shop_owner/shop_app/r, qr/permission denied/);
foreach my $role ('shop_app', 'shop_app IN DATABASE shop')
{
	shop("ALTER ROLE $role SET idem.record_retention = '200d'");
	refuses($to_plain, qr/ignore the retention of a role: idem.record_retention=200d for role shop_app/);
	shop("ALTER ROLE $role RESET idem.record_retention");
}
keeps_all('to plain', $to_plain);
is(shop(q{SELECT nspowner::regrole, EXISTS (SELECT FROM pg_extension WHERE extname = 'idem') FROM pg_namespace WHERE nspname = 'idem'}),
	'shop_owner|f', 'the owner has it, and the extension is gone');

my ($dump, $backup, $restore) = split /\n/, (blocks('Dumps of the plain SQL install'))[0];
shop(q{SELECT idem.grant_rights('backup', 'shop_backup')});
is(failure("$backup\npg_restore -f rows.sql shop.dump"), '', 'a backup role can dump');
like(slurp_file("$folder/rows.sql"), qr/^1\tpaid\t/m, 'with the rows');
is(shop('SET ROLE shop_backup; SELECT count(*) FROM idem.hash_key'), 0, 'and sees no secret');
keeps_all('dump and restore', "$dump\ndropdb shop\ncreatedb -O shop_owner shop\n$restore");

shop('ALTER TABLE idem.topic ADD mine text');
refuses($to_extension, qr/column "mine"/);
shop('ALTER TABLE idem.topic DROP mine');
keeps_all('to the extension', $to_extension);
is(shop(q{SELECT to_regclass('idem.settings'), extname FROM pg_extension WHERE extname = 'idem'}), '|idem', 'the plain install is gone');

# ---- an extension in another schema, and a role's setting that is no retention ----

$node->value('CREATE DATABASE other OWNER shop_owner');
$node->safe_psql('other', 'CREATE SCHEMA app AUTHORIZATION shop_owner; CREATE EXTENSION idem SCHEMA app; ALTER ROLE shop_app SET idem.max_tries = 3');
my $move_other = $to_plain =~ s/-d shop/-d other/r;
my $schemas = q{SELECT pronamespace::regnamespace, probin IS NULL FROM pg_proc WHERE proname = 'idem_uuid7'};
like(failure($move_other), qr/make idem-plain.sql IDEM_SCHEMA=app/, 'refused: a file for another schema');
is($node->safe_psql('other', $schemas), 'app|f', 'and the extension stays');
unlink "$folder/idem-plain.sql";
append_to_file("$folder/idem-plain.sql", $node->plain_sql('app'));
is(failure("$move_other 2>warnings"), '', 'a file for its schema moves it');
is($node->safe_psql('other', $schemas), 'app|t', 'and the functions stay there');
like(slurp_file("$folder/warnings"), qr/WARNING: .* ignore settings of roles: idem.max_tries=3 for role shop_app/, "a role's setting gets a warning");

done_testing();
