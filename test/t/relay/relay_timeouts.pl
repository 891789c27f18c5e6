# idem-relay and its daily sweep outlast a site's statement_timeout, and from PostgreSQL 17 on its transaction_timeout.
# The other settings that the relay pins for each transaction override the site's too.
#
# needs: relay
# forms: plain

use strict;
use warnings FATAL => 'all';

use Test::More;

use Idem::Cluster;
use Idem::Mock;
use Idem::Wait;

my $node = Idem::Cluster->start_new('main', plain => 1, extension => 0, kafka => Idem::Mock->new('t', 1));
my @timeouts = ('statement_timeout', $node->value('SHOW server_version_num') >= 170_000 ? 'transaction_timeout' : ());

$node->install('postgres');
$node->value('CREATE ROLE "idem relay" LOGIN');

# Each setting has the site's value first, and then the relay's.
my %pinned = (
	search_path => [qw(public pg_catalog)],
	'idem_relay.writes' => [qw(off on)],
	client_min_messages => [qw(notice warning)],
	lock_timeout => [qw(1h 1s)],
	plan_cache_mode => [qw(force_custom_plan force_generic_plan)],
	(map { $_ => [qw(2s 0)] } @timeouts),
	(map { $_ => [qw(on off)] } qw(row_security synchronous_commit jit)),
	(map { ("enable_$_" => [qw(on off)]) } qw(seqscan bitmapscan sort hashjoin mergejoin)));
my @settings = sort keys %pinned;
$node->value(qq{ALTER ROLE "idem relay" SET $_ = '$pinned{$_}[0]'}) foreach @settings;

# A trigger on the mark looks into the relay's session.
$node->value(<<"SQL");
CREATE TABLE seen_settings (name text, value text);
CREATE TABLE seen_statements (statement text);
CREATE FUNCTION look() RETURNS trigger LANGUAGE plpgsql SECURITY DEFINER AS \$\$
BEGIN
	INSERT INTO public.seen_settings SELECT name, current_setting(name) FROM string_to_table('@settings', ' ') AS name;
	INSERT INTO public.seen_statements SELECT statement FROM pg_prepared_statements;
	RETURN NULL;
END \$\$;
CREATE TRIGGER look AFTER UPDATE ON idem.outbox FOR EACH ROW EXECUTE FUNCTION look();
SQL

# A mark and a sweep are due, and each lasts for as long as the test holds a lock.
$node->value(<<'SQL');
CREATE FUNCTION linger() RETURNS trigger LANGUAGE plpgsql SET lock_timeout = 0
	AS $$ BEGIN PERFORM pg_advisory_xact_lock_shared(1); RETURN NULL; END $$;
CREATE TRIGGER linger AFTER UPDATE ON idem.outbox FOR EACH ROW EXECUTE FUNCTION linger();
CREATE TRIGGER linger AFTER DELETE ON idem.outbox_once FOR EACH ROW EXECUTE FUNCTION linger();
INSERT INTO idem.outbox_once VALUES ('fact', gen_random_uuid(), sha256('1'), '2001-01-01');
SELECT setval('idem.last_sweep', last_value - 86400) FROM idem.last_sweep;
SQL
my $holder = $node->session;
$holder->query('SELECT pg_advisory_lock(1)');

sub outlasts_timeouts
{
	my ($application) = @_;
	my $waiting = qq{SELECT count(*) FROM pg_locks JOIN pg_stat_activity USING (pid)
		WHERE application_name = '$application' AND waitstart < now() - interval '3 s'};

	return ok(wait_until("$application has waited for 3 s", sub { return $node->value($waiting) }),
		"$application outlasts @timeouts");
}

$node->start_relay('postgres');
outlasts_timeouts('idem sweep');
$node->emit('t', payload => '1');
outlasts_timeouts('idem relay');
$holder->quit;

$node->wait_published;
is($node->value('SELECT kafka_offset FROM idem.outbox'), 0, 'the event is published at its first attempt');
ok(wait_until('the key is gone', sub { return $node->value('SELECT count(*) FROM idem.outbox_once') == 0 }),
	'the sweep removes the expired key');

is($node->value("SELECT value FROM seen_settings WHERE name = '$_'"), $pinned{$_}[1], "$_ is pinned") foreach @settings;
my $pinning = $node->value(q{SELECT statement FROM seen_statements WHERE statement ~ 'set_config.*search_path'});
is_deeply([ grep { !$pinned{$_} && $_ ne 'transaction_timeout' } $pinning =~ /set_config\('(.+?)'/g ], [],
	'the relay pins no setting that this test leaves out');
like($node->safe_psql('postgres', "\\pset tuples_only off\n$pinning"), qr/\A\s*\(0 rows\)\z/,
	'the statement that pins them returns no column and no row');

$node->stop_relay('postgres');
$node->stop;
done_testing;
