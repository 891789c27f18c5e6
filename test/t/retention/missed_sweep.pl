# A daily sweep that was missed is made up, but not in a paused copy, and a crash by itself causes none.  A clock that was ahead
# does not stop the sweeps.
#
# needs: kafka
# forms: extension
# release: plain

use strict;
use warnings FATAL => 'all';

use PostgreSQL::Test::Utils;
use Test::More;

use Idem::Clock;
use Idem::Cluster;
use Idem::Kafka;
use Idem::Wait;

my $day = 86_400;

# idem-relay needs a broker.  The extension sweeps without one.
my $is_plain = $ENV{IDEM_PLAIN};
my $kafka = $is_plain ? Idem::Kafka->new : undef;
my $node = Idem::Cluster->start_new('main', kafka => $kafka, conf => "idem.databases = 'postgres,copy'\n");

sub add_expired_key
{
	return $node->value(q{INSERT INTO idem.outbox_once VALUES ('fact', gen_random_uuid(), sha256('1'), '2001-01-01')});
}

sub is_swept
{
	my ($database) = @_;

	return $node->value('SELECT count(*) FROM idem.outbox_once', $database) == 0;
}

sub wait_swept
{
	my ($database) = @_;

	return wait_until("$database is swept, and the time is noted", sub {
		return is_swept($database)
		  && $node->value('SELECT abs(extract(epoch FROM now()) - last_value) < 3600 FROM idem.last_sweep', $database) eq 't';
	});
}

sub move_last_sweep
{
	my ($days) = @_;

	$node->stop_relay('postgres');
	return $node->value("SELECT setval('idem.last_sweep', last_value + $days * $day) FROM idem.last_sweep");
}

sub crash
{
	$node->stop_relay('postgres');
	$node->stop('immediate');
	$node->start;
	$node->start_relay('postgres');
	return;
}

# The extension decides when its relay starts, so it is asked after a sweep of another database that began later.
sub is_left_alone
{
	my ($database, $name) = @_;

	is($node->value('SELECT idem.relay_sweep_due(false)', $database), '', "no sweep is due in $database") if $is_plain;
	return ok(!is_swept($database), $name);
}

my $working = $is_plain ? 'running' : 'no brokers';
$node->wait_state($working);

# ---- missed sweeps ----

add_expired_key();
$node->value('UPDATE idem.installation SET published = true');
$node->set('idem.databases' => '');
move_last_sweep(-1);
$node->leave('postgres');
# With the default strategy, a crash before the next checkpoint can leave the indexes of unlogged tables zeroed.
$node->safe_psql('template1', 'CREATE DATABASE copy TEMPLATE postgres STRATEGY file_copy');
$node->set('idem.databases' => 'copy');
$node->start_relay('copy');
$node->wait_state('paused', 'copy');

$node->reset('idem.databases');
$node->start_relay('postgres');
ok(wait_swept('postgres'), 'a missed sweep is made up');
is_left_alone('copy', 'but not in a paused copy');

add_expired_key();
$node->stop_relay('copy');
crash();
$node->wait_state($working);
$node->value('SELECT idem_resume()', 'copy');
$node->start_relay('copy');
ok(wait_swept('copy'), 'the copy is swept once it is resumed');
$node->stop_relay('copy');
is_left_alone('postgres', 'a crash by itself causes no sweep');

move_last_sweep(-1);
crash();
ok(wait_swept('postgres'), 'a sweep that was missed during a crash is made up');

# ---- a clock that was ahead ----

add_expired_key();
move_last_sweep(365);
$node->value(q{UPDATE idem.relay_report SET swept_at = now() + interval '365 d'}) if $is_plain;
$node->restart;
$node->start_relay('postgres');
ok(wait_swept('postgres'), 'a sweep that is noted for next year does not put off the others');
$node->stop_relay('postgres');
$node->stop;

my $clock = Idem::Clock->new;

# The launcher keeps the time of the next sweep in memory.  Nothing shows when it has read the clock, so the clock
# alternates between today and a later day until there is a sweep.
sub sweeps_after
{
	my ($days, $outcome) = @_;
	my $launcher = $node->value(q{SELECT pid FROM pg_stat_activity WHERE backend_type = 'idem launcher'});
	my $offset = -s $node->logfile;
	my $turn = 0;

	return wait_until("a sweep $days days from now", sub {
		$clock->set_ahead($turn++ % 2 * $days * $day);
		kill 'USR1', $launcher;
		return slurp_file($node->logfile, $offset) =~ /idem sweep of database "postgres" $outcome/ ? 1 : 0;
	});
}

if (!$is_plain)
{
	$node->append_conf('postgresql.conf', "idem.databases = 'postgres'\n");
	$clock->start($node);
	$node->wait_state($working);
	ok(sweeps_after(12, 'waits'), 'a clock that jumps ahead starts a sweep, which waits');
	ok(sweeps_after(1, 'removed'), 'and after its return, the next day has one');
	$node->stop;
}

done_testing;
