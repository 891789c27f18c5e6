# A framework can send idem_confirm to a read replica.  Where it fails there, its hint names the primary.
#
# forms: extension plain

use strict;
use warnings FATAL => 'all';

use Test::More;

use Idem::Cluster;

my $primary = Idem::Cluster->start_new('primary', conf => "fsync = off\nwal_level = replica\nmax_wal_senders = 2\n");
my $hint = qr/^HINT: .*must reach the primary/m;
my %attempt;

sub claim
{
	my ($key, $terms) = @_;

	return $attempt{$key} = $primary->value("SELECT attempt FROM idem_try_insert('p', '$key', sha256(''), $terms)");
}

sub confirm { my ($key) = @_; return "SELECT idem_confirm('p', '$key', $attempt{$key})" }

claim('replicated', q{call_timeout => '1 h'});
claim('marked', q{lease => '1 h'});
claim('resumed', q{lease => '1 us'});

# This standby gets nothing after its backup.
$primary->backup('base');
my $standby = Idem::Cluster->new('standby');
$standby->init_from_backup($primary, 'base');
$standby->set_standby_mode;
$standby->start;

like($primary->try(confirm('marked'))->{error}, qr/ID001.*\nHINT:  Pass call_timeout/,
	'the primary keeps its own hint');
$primary->value("SELECT idem_before_call('p', 'marked', $attempt{marked}, '1 h')");
claim($_, q{call_timeout => '1 h'}) for qw(new resumed);
for my $key (qw(new marked resumed))
{
	like($standby->try(confirm($key))->{error}, qr/ID001.*\n$hint/, "the standby lacks a $key attempt, and says why");
	is($primary->try(confirm($key))->{error}, '', 'the primary confirms it');
}
is($standby->try(confirm('replicated'))->{error}, '', 'the standby does not refuse an attempt that it has');
like($standby->try('BEGIN ISOLATION LEVEL REPEATABLE READ; ' . confirm('replicated'))->{error},
	$primary->{plain} ? qr/25006.*\n$hint/ : qr/\A\z/, 'except that the plain SQL install can take no lock there');

done_testing();
