# Each node has a PgBouncer in session mode.  After a switchover, both go on reporting the old roles at login, and
# idem-relay still finds the primary.
#
# needs: kafka relay pgbouncer
# forms: plain

use strict;
use warnings FATAL => 'all';

use List::Util qw(uniq);
use PostgreSQL::Test::Utils;
use Test::More;

use Idem::Cluster;
use Idem::Consumer;
use Idem::Kafka;
use Idem::Pooler;
use Idem::Relay;
use Idem::Wait;

local $ENV{IDEM_TEST_MINUTE} = 18;
my $kafka = Idem::Kafka->new;
$kafka->create_topic('t', 1);
my $old = Idem::Cluster->start_new('old', plain => 1, conf => "fsync = off\nwal_level = replica\nmax_wal_senders = 4\n");
$old->value(q{INSERT INTO idem.settings VALUES ('retention_at', to_char(now() + interval '12 h', 'HH24:00'))});
$old->backup('b');
my $new = Idem::Cluster->new('new');
$new->init_from_backup($old, 'b', has_streaming => 1);
$new->start;

my @poolers = map { Idem::Pooler->new($_, 4, 'session') } $old, $new;
my $both = sprintf 'host=127.0.0.1,127.0.0.1 port=%d,%d dbname=postgres', map { $_->{port} } @poolers;
my $emitted = 0;

sub arguments { my ($dbname) = @_; return ('--dbname', $dbname, '--brokers', $kafka->brokers) }

# Whether libpq takes a pooler's server for writable.
sub seems_writable
{
	my ($pooler) = @_;
	my ($output) = run_command([ 'psql', '-XAtc', 'SELECT 1', $pooler->connstr('postgres') . ' target_session_attrs=read-write' ]);

	return $output eq '1' ? 'writable' : 'read-only';
}

sub publishes
{
	my ($node, $name) = @_;

	$node->emit('t', key => 'k', payload => ++$emitted);
	$node->wait_published;
	return is(join(' ', uniq map { $_->{value} } read_topic($kafka, 't')), join(' ', 1 .. $emitted), $name);
}

is(join(' ', map { seems_writable($_) } @poolers), 'writable read-only', 'the poolers know the roles');
my $relay = Idem::Relay->start([ arguments($both) ]);
publishes($old, 'it publishes through the pooler of the primary');

$old->stop;
$new->promote;
publishes($new, 'it passes a pooler that has lost its server');

is($relay->end('TERM'), 0, 'in the same process');
$old->enable_streaming($new);
$old->start;
wait_until('the old primary answers through its pooler', sub {
	return (run_command([ 'psql', '-XAtc', 'SELECT pg_is_in_recovery()', $poolers[0]->connstr('postgres') ]))[0] eq 't';
});
is(join(' ', map { seems_writable($_) } @poolers), 'writable read-only', 'the poolers still report the old roles');

my %settings = (
	'both hosts' => $both,
	'a URI that asks for the primary' => sprintf('postgresql://127.0.0.1:%d,127.0.0.1:%d/postgres?target_session_attrs=primary', map { $_->{port} } @poolers),
	'one host' => $poolers[1]->connstr('postgres'));
foreach my $name (sort keys %settings)
{
	command_ok([ $ENV{IDEM_RELAY}, '--check', arguments($settings{$name}) ], "$name: --check passes");
	$relay = Idem::Relay->start([ arguments($settings{$name}) ]);
	publishes($new, "$name: it finds the new primary");
	$new->value(q{UPDATE idem.relay_report SET swept_at = now() - interval '1 d'});
	$relay->wait_logged(qr/sweep has finished/);
	is($relay->end('TERM'), 0, "$name: and sweeps there");
}
command_fails_like([ $ENV{IDEM_RELAY}, '--check', arguments($poolers[0]->connstr('postgres')) ], qr/read-only/, '--check refuses the old primary');

$_->stop foreach @poolers, $old, $new;
done_testing;
