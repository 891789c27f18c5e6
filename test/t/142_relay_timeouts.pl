# idem-relay and its daily sweep outlast a site's statement_timeout, and from PostgreSQL 17 on its transaction_timeout.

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
$node->value(qq{ALTER ROLE "idem relay" SET $_ = '2 s'}) foreach @timeouts;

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

$node->stop_relay('postgres');
$node->stop;
done_testing;
