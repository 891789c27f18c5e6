# Nobody waits for a claim: sixteen sessions claim one key, in each isolation
# level, while another session leaves open whatever it was doing to the record.
# One of them ends up with the key, and no call waits for a lock.
#
# forms: extension

use strict;
use warnings FATAL => 'all';

use PostgreSQL::Test::Utils;
use Test::More;

use Idem::Cluster;

use constant SESSIONS => 16;

my $node = Idem::Cluster->start_new('main', preload => 0, tells_waits => 1);
my $winner = $node->session;
my @sessions = map { $node->session } 1 .. SESSIONS;
my $hash = "decode(repeat('01', 32), 'hex')";
my $calls = 0;

sub claim { return "SELECT outcome FROM idem_try_insert('p', '$_[0]', $hash, 'race', " . ($_[1] // "lease => '1 h'") . ')' }

# The owner's functions, for the attempt that the winner drew last.
sub own { return "SELECT * FROM $_[0]('p', '$_[1]', currval('idem.attempt')" . ($_[2] ? ", $_[2]" : '') . ')' }

# Sends the same statement to all sessions at once; outcomes or SQLSTATEs, counted.
sub all_hear
{
	my ($sql) = @_;
	my %heard;

	$_->send($sql) foreach @sessions;
	foreach my $session (@sessions)
	{
		my $answer = $session->answer;

		$calls++;
		$heard{ $answer->{sqlstate} || $answer->{output} }++;
	}
	return \%heard;
}

# What the winner does before, what it leaves open, what others hear meanwhile,
# and the outcome of a claim that owns the key after its commit and its rollback
# ('' where nobody gets it).
my $over = "lease => '1 us'";
my $expired = "lease => '1 us', retention => '1 us'";
my %open = (
	'insert' => [ [], sub { claim($_[0]) }, 'IN_PROGRESS', '', 'STARTED' ],
	'take-over' => [ [ sub { claim($_[0], $over) } ], sub { claim($_[0]) }, 'IN_PROGRESS', '', 'RESUMED' ],
	'renewal of an expired record' => [ [ sub { claim($_[0], $expired) } ], sub { claim($_[0]) }, 'IN_PROGRESS', '', 'STARTED' ],
	'completion' => [ [ sub { claim($_[0]) } ], sub { own('idem_complete', $_[0], "201, '{}'::text") }, 'IN_PROGRESS', '', '' ],
	'late completion' => [ [ sub { claim($_[0], $over) } ], sub { own('idem_complete', $_[0], "201, '{}'::text") }, 'IN_PROGRESS', '', 'RESUMED' ],
	'renewal of a lease' => [ [ sub { claim($_[0], $over) } ], sub { own('idem_renew', $_[0], "'1 h'") }, 'IN_PROGRESS', '', 'RESUMED' ],
	'call mark' => [ [ sub { claim($_[0], $over) } ], sub { own('idem_before_call', $_[0], "'1 h'") }, 'IN_PROGRESS', '', 'RESUMED' ],
	'yield' => [ [ sub { claim($_[0]) } ], sub { own('idem_yield', $_[0]) }, 'IN_PROGRESS', 'RESUMED', '' ],
	'mark as unknown' => [ [ sub { claim($_[0], $over) } ], sub { own('idem_mark_unknown', $_[0]) }, 'IN_PROGRESS', '', 'RESUMED' ],
	'verdict' => [
		[ sub { claim($_[0]) }, sub { own('idem_mark_unknown', $_[0]) } ],
		sub { "SELECT status FROM idem_resolve('p', '$_[0]', 'completed', '{}', 201, '{}'::text)" },
		'UNKNOWN', '', ''
	],
	'claim by a sweeper' => [ [ sub { claim($_[0], $over) } ], sub { "SELECT outcome FROM idem_claim_stale('race')" }, 'IN_PROGRESS', '', 'RESUMED' ],
	'sweep' => [ [ sub { claim($_[0], $expired) } ], sub { 'SELECT records FROM idem.sweep_records()' }, 'IN_PROGRESS', 'STARTED', 'STARTED' ],
);

# One claim owns the key, or none; the others hear what they may.
sub check_owner
{
	my ($heard, $owner, $strict, $name) = @_;
	my %left = %$heard;
	my $owners = ($left{STARTED} // 0) + ($left{RESUMED} // 0);

	is($owners, $owner ? 1 : 0, "$name: " . ($owner ? 'one owner' : 'no owner'));
	is($heard->{$owner}, 1, "$name: it is $owner") if $owner;
	delete @left{qw(STARTED RESUMED IN_PROGRESS REPLAY UNKNOWN)};
	delete $left{'40001'} if $strict;
	is_deeply(\%left, {}, "$name: the others hear what they may");
	return;
}

# One transaction that is left open and then ended, and all sessions claim meanwhile and
# after.
sub race
{
	my ($level, $what, $end) = @_;
	my $name = "$level, $what, $end";
	my $strict = $level ne 'read committed';
	my $prepared = $end =~ /PREPARED/;
	my ($before, $open, $meanwhile, @owner) = @{ $open{$what} };

	$winner->query('DELETE FROM idem.idempotency');
	# Half of the sessions have looked before there was anything to see, and
	# the snapshot of the strict levels stays the one of then.
	$_->query('BEGIN; SELECT count(*) FROM idem.idempotency') foreach @sessions[ 0 .. SESSIONS / 2 - 1 ];
	$winner->query($_->('k')) foreach @$before;
	$winner->query('BEGIN');
	$winner->query($open->('k'));
	$winner->query("PREPARE TRANSACTION 'race'") if $prepared;

	my $heard = all_hear(claim('k'));
	my %other = %$heard;
	delete @other{ ($meanwhile, $strict ? qw(IN_PROGRESS 40001) : ()) };
	is_deeply(\%other, {}, "$name: meanwhile all hear $meanwhile" . ($strict ? ', IN_PROGRESS or 40001' : ''));
	$_->query('ROLLBACK') foreach @sessions[ 0 .. SESSIONS / 2 - 1 ];

	$winner->query($prepared ? "$end 'race'" : $end);
	check_owner(all_hear(claim('k')), $owner[ $end =~ /^COMMIT/ ? 0 : 1 ], $strict, $name);
	return;
}

foreach my $level ('read committed', 'repeatable read', 'serializable')
{
	$_->query("SET default_transaction_isolation = '$level'") foreach @sessions;
	foreach my $what (sort keys %open)
	{
		race($level, $what, $_) foreach 'COMMIT', 'ROLLBACK', 'COMMIT PREPARED', 'ROLLBACK PREPARED';
	}
}
is_deeply([ $node->waits_told ], [], "none of $calls calls has waited for another");

# The control: whoever does wait is told of.
$winner->query("INSERT INTO idem.topic VALUES ('t', 'skip', 'send'); BEGIN; DELETE FROM idem.topic");
$sessions[0]->send("SET lock_timeout = '300 ms'; DELETE FROM idem.topic");
is($sessions[0]->answer->{sqlstate}, '55P03', 'control: a row that is locked');
is(scalar($node->waits_told), 1, 'control: the log tells of the wait');
$winner->query('ROLLBACK');

$_->quit foreach $winner, @sessions;
$node->stop;
done_testing;
