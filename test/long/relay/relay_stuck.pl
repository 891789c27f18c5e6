# idem-relay publishes, says why not, or exits: behind a silent proxy or a full pooler, on a read-only server, without
# rights, and with a rotated password.  Its minute has 6 seconds here, and 60 with IDEM_LONG.
#
# needs: kafka relay pgbouncer slow
# forms: plain:long

use strict;
use warnings FATAL => 'all';

use IPC::Run ();
use List::Util qw(uniq);
use PostgreSQL::Test::Utils;
use Test::More;

use Idem::Cluster;
use Idem::Consumer;
use Idem::Kafka;
use Idem::Pooler;
use Idem::Relay;
use Idem::Wait;

local $ENV{IDEM_TEST_MINUTE} = $ENV{IDEM_LONG} ? 60 : 6;
local $Idem::Wait::deadline = $Idem::Wait::deadline + $ENV{IDEM_TEST_MINUTE};
my $kafka = Idem::Kafka->new;
$kafka->create_topic('t', 1);
my $folder = PostgreSQL::Test::Utils::tempdir;

sub server
{
	my ($name) = @_;
	my $new = Idem::Cluster->start_new($name, plain => 1, conf => "fsync = off\nlisten_addresses = '127.0.0.1'\n");

	$new->value(q{CREATE ROLE relay LOGIN PASSWORD 'one'; SELECT idem.grant_rights('relay', 'relay');
		INSERT INTO idem.settings VALUES ('retention_at', to_char(now() + interval '12 h', 'HH24:00'))});
	return $new;
}

my $node = server('main');
my $direct = 'host=127.0.0.1 port=' . $node->port;
my $emitted = 0;

sub relay { return Idem::Relay->start([ '--dbname', "dbname=postgres user=relay $_[0]", '--brokers', $kafka->brokers ]) }
sub make_sweep_due { return $node->value(q{UPDATE idem.relay_report SET swept_at = now() - interval '1 d'}) }

sub emit
{
	my ($server) = @_;

	return $server->value(sprintf q{SELECT outbox_emit('t', 'k', 'e', '%d')}, ++$emitted);
}

sub times_logged
{
	my ($instance, $words) = @_;

	return scalar(() = $instance->logged =~ /$words/g);
}

sub publishes
{
	my ($server, $name) = @_;

	emit($server);
	$server->wait_published;
	return is(join(' ', uniq map { $_->{value} } read_topic($kafka, 't')), join(' ', 1 .. $emitted), $name);
}

sub wait_status
{
	my ($column, $pattern) = @_;

	return wait_until("$column is $pattern", sub { my $seen = $node->relay_status; return ($seen->{$column} =~ $pattern && $seen, $seen) });
}

sub end
{
	my ($relay) = @_;

	is($relay->end('TERM'), 0, 'the process has lasted');
	return $node->wait_state('not running');
}

# ---- a proxy that has lost its server ----

my $port = PostgreSQL::Test::Cluster::get_free_port();
my $proxy = IPC::Run::start([ qw(setpriv --pdeathsig KILL node test/support/programs/wire.mjs), $port, $node->port ], '>', \my $said);
my $relay = relay("host=127.0.0.1 port=$port");
publishes($node, 'it publishes through a proxy');
my $other = relay("host=127.0.0.1 port=$port");
$other->wait_logged(qr/standing by/);
$proxy->signal('HUP');
$_->wait_logged(qr/giving up the connection.*silent/s) foreach $relay, $other;
publishes($node, 'publisher and standby both notice silence, and reconnect');
$other->end('TERM');

# In place of the sweep: a statement that takes long, and whose answer the proxy then swallows.
my $sweep_due = $node->value(q{SELECT pg_get_functiondef('idem.relay_sweep_due'::regproc)});
my $locker = $node->session;
$locker->query('SELECT pg_advisory_lock(1)');
$node->value(q{CREATE FUNCTION slow() RETURNS void LANGUAGE plpgsql
	AS $$ BEGIN PERFORM pg_advisory_lock(1); RAISE WARNING 'wire: silence'; END $$});
$node->value($sweep_due =~ s/CALL [^']+/SELECT public.slow()/r);
$node->wait_state('running');
make_sweep_due();
wait_until('the sweep has been at work for more than a minute', sub {
	return $node->value(qq{SELECT count(*) FROM pg_stat_activity
		WHERE application_name = 'idem sweep' AND query_start < now() - interval '$ENV{IDEM_TEST_MINUTE} s' * 1.5});
});
is(times_logged($relay, 'sweep has failed'), 0, 'a long sweep is no silence');
$node->value($sweep_due);
$locker->quit;
like($relay->wait_logged(qr/sweep has finished/) && $relay->logged, qr/sweep has failed.*silent/s, 'a silent one is given up, and repeated');
end($relay);
$proxy->kill_kill;

# ---- a session pooler without room for the sweep ----

my $pooler = Idem::Pooler->new($node, 1, 'session');
$relay = relay($pooler->connstr('postgres'));
publishes($node, 'it publishes through a session pooler');
my $backend = $node->relay_status->{pid};
make_sweep_due();
my $status = wait_status(hint => qr/daily sweep has failed.*one more session/);
publishes($node, 'a sweep that gets no session holds nothing up');
is("@$status{qw(state pid)}", "running $backend", 'and shows in the status of the same session');
$relay->end('TERM');
$pooler->stop;

# ---- a pooler that ends each session at its first transaction ----

$pooler = Idem::Pooler->new($node, 1, 'statement');
my $seconds = seconds_of(sub {
	$relay = relay($pooler->connstr('postgres'));
	wait_until('it has started over four times', sub { return times_logged($relay, 'lost the connection') >= 4 });
});
cmp_ok(times_logged($relay, 'lost the connection'), '<=', $seconds + 2, 'it starts over at most once a second');
is($relay->end('TERM'), 0, 'and can be stopped meanwhile');
$pooler->stop;

# ---- rights ----

$relay = relay($direct);
$relay->wait_logged(qr/sweep has finished/);
publishes($node, 'with a session, the sweep is made up for');
is($node->relay_status->{hint}, '', 'and no longer shows');

$node->value('REVOKE EXECUTE ON FUNCTION idem.relay_poll FROM relay');
$relay->wait_logged(qr/could not publish.*giving up the connection/s);
$node->value(q{CREATE ROLE spare LOGIN; SELECT idem.grant_rights('relay', 'spare')});
$other = relay("$direct user=spare");
publishes($node, 'a relay that cannot poll says so, and gives way to one that can');
$relay->wait_logged(qr/standing by/);
$node->value('GRANT EXECUTE ON FUNCTION idem.relay_poll TO relay');
$other->end('TERM');
publishes($node, 'until it has the right again');

$node->value(q{CREATE FUNCTION refuse() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN RAISE disk_full USING MESSAGE = 'no room'; END $$;
	CREATE TRIGGER refuse BEFORE UPDATE ON idem.outbox FOR EACH ROW EXECUTE FUNCTION refuse()});
emit($node);
wait_until('the marks have failed three times', sub { return scalar slurp_file($node->logfile) =~ /(?:ERROR:  no room.*){3}/s });
is($node->relay_status->{state}, 'retrying', 'marks that fail show in the status');
is(times_logged($relay, 'WARNING:  idem relay: no room'), 1, 'and are logged once');
# This relay has no test points to hold it.  DROP TRIGGER alone locks the partitions before their parent, and could deadlock with it.
$node->value('BEGIN; LOCK TABLE idem.outbox; DROP TRIGGER refuse ON idem.outbox; COMMIT');
publishes($node, 'it recovers');
end($relay);

# ---- a server that is made read-only ----

my $next = server('next');
my $both = sprintf 'host=127.0.0.1,127.0.0.1 port=%d,%d', $node->port, $next->port;
$relay = relay($both);
publishes($node, 'it publishes from the first host');
$other = relay($both);
$other->wait_logged(qr/standing by/);
$node->set(default_transaction_read_only => 'on');
publishes($next, 'and from the second, once the first is read-only');
like(wait_status(state => qr/not running/)->{hint}, qr/read-only/, 'the first says why it has no relay');
$other->wait_logged(qr/read-only/);
is($other->end('TERM'), 0, 'an instance that stood by has followed too');
$relay->wait_logged(qr/took over.*port ${\ $next->port}/);
$next->stop;
$relay->wait_logged(qr/could not connect/);
$node->set(default_transaction_read_only => 'off');
wait_until('the first is writable', sub { return $node->value('SHOW transaction_read_only') eq 'off' });
publishes($node, 'and from the first again');
end($relay);

# ---- a rotated password ----

sub rotate
{
	my ($password) = @_;

	return $node->value("ALTER ROLE relay PASSWORD '$password'");
}

sub write_service
{
	my ($password) = @_;

	append_to_file("$folder/new", "[shop]\npassword=$password\n");
	return rename "$folder/new", "$folder/service";
}

my $hba = $node->data_dir . '/pg_hba.conf';
truncate $hba, 0;
append_to_file($hba, "local all all trust\nhost all relay 127.0.0.1/32 scram-sha-256\n");
$node->restart;
write_service('one');
local $ENV{PGSERVICEFILE} = "$folder/service";

my $fixed = do { local $ENV{PGPASSWORD} = 'one'; relay($direct) };
publishes($node, 'it publishes with PGPASSWORD');
my @standing_by = (relay("$direct password=one"), relay("$direct service=shop"));
$_->wait_logged(qr/standing by/) foreach @standing_by;
my ($inline, $from_file) = @standing_by;
$backend = $node->relay_status->{pid};
rotate('two');
$node->value("SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE usename = 'relay' AND pid <> $backend");
make_sweep_due();
wait_status(hint => qr/daily sweep has failed.*authentication failed/);
foreach my $ending ($fixed, $inline)
{
	is($ending->end, 1 << 8, 'with a password that it cannot read again, it exits with 1');
	like($ending->logged, qr/keeps refusing the password/, 'and says why');
}
write_service('two');
publishes($node, 'with a service file, it logs in once that has the new password');
is(times_logged($from_file, 'could not connect'), 1, 'and has logged the refusals once');
end($from_file);

$node->stop;
done_testing;
