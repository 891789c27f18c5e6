# The writes that have to commit together with those on Citus worker nodes.

package Idem::Citus;

use strict;
use warnings FATAL => 'all';

use Exporter qw(import);

our @EXPORT_OK = qw(writes prepare_write);

my $owned = q{'p', 'KEY', (SELECT attempt FROM idem.idempotency WHERE idempotency_key = 'KEY')};
my $claim = q{idem_try_insert('p', 'KEY', sha256(''), 'KEY')};
my $call = q{idem_try_insert('p', 'KEY', sha256(''), 'KEY', call_timeout => '1 h', dedup_window => '1 d')};
my $schedule = q{idem_schedule('p', 'KEY', 'KEY')};
my $complete = "idem_complete($owned, 402, '{}'::jsonb)";
my $unknown = "idem_mark_unknown($owned, 'timeout')";
my $fail = q{inbox_fail('KEY', 't', 0, 0, 'bad', 'a', 'k', 'v', max_attempts => 1)};
my $requeue = q{inbox_requeue('KEY')};

# Each is a list of calls.  The last is the write, and the others make what it needs.
sub writes
{
	return (
		[$claim],
		[$call],
		[q{idem_try_insert_many('p', ARRAY['KEY'::text], ARRAY[sha256('')])}],
		[ $claim, $complete ],
		[ $claim, "idem_renew($owned)" ],
		[ $claim, "idem_before_call($owned, '1 s')" ],
		[ $call, $unknown ],
		[ $call, "idem_yield($owned)" ],
		[ $call, "idem_defer($owned, 'refused', '1 s')" ],
		[$schedule],
		[ $schedule, q{idem_claim_stale('KEY')} ],
		[ $schedule, q{idem_claim_due('KEY', NULL)} ],
		[ $schedule, q{idem_claim_newest('KEY')} ],
		[ $schedule, q{idem_claim_calls('KEY', NULL, '1 s')} ],
		[ $schedule, q{idem_postpone('p', 'KEY', 'failed')} ],
		[ $schedule, q{idem_unschedule('p', 'KEY', 'KEY')} ],
		[ $schedule, q{idem_cancel('p', 'KEY', 'by hand')} ],
		[ $claim, $unknown, q{idem_resolve('p', 'KEY', 'completed', '{"seen": true}', 200, '{}'::jsonb)} ],
		[ $claim, $unknown, q{idem_retry('p', 'KEY', evidence => '{"seen": false}')} ],
		[ $claim, $complete, q{idem_withdraw('p', 'KEY', 'wrong', '{"seen": false}')} ],
		[ $claim, $complete, q{idem_erase('p')} ],
		[q{outbox_emit('t', 'k', 'e', '{}')}],
		[q{outbox_emit('t', 'k', 'e', '{}', once_key => 'KEY', ordered => true)}],
		[q{inbox_apply('KEY', 'a')}],
		[q{inbox_apply_many('KEY', ARRAY['a', 'b'])}],
		[q{inbox_apply_ordered('KEY', '{a}', '{t}', '{k}')}],
		[$fail],
		[ $fail, q{inbox_hold('KEY', 't', 0, 1, 'b', 'k', 'v')} ],
		[ $fail, $requeue ],
		[ $fail, q{inbox_discard('KEY', reason => 'by hand')} ],
		[ $fail, q{inbox_mark_applied('KEY', 'a', 'by hand')} ],
		[ $fail, $requeue, q{inbox_apply('KEY', event_id) FROM inbox_take('KEY')} ]);
}

my $keys = 0;

# Commits what a write needs under a new key, and returns the write's statement.
sub prepare_write
{
	my ($session, $calls) = @_;
	my $key = 'key-' . ++$keys;
	my @statements = map { "SELECT $_" =~ s/KEY/$key/gr } @$calls;
	my $write = pop @statements;

	$session->query($_) foreach @statements;
	return $write;
}

1;
