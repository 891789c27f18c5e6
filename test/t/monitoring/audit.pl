# idem-audit between both forms: each state, its output, its errors, standbys and a pooler.  And the queries of
# Troubleshooting that follow one request.  The test marks events as published itself; the storms and the demo have a relay.
#
# needs: audit pgbouncer
# forms: both

use strict;
use warnings FATAL => 'all';

use File::Basename qw(dirname);
use IPC::Run ();
use List::Util qw(min);
use PostgreSQL::Test::Utils;
use Test::More;

use Idem::Cluster;
use Idem::Pooler;
use Idem::Readme;
use Idem::Wait;

my $node = Idem::Cluster->start_new('main', preload => 0, conf => "fsync = off\nwal_level = replica\nmax_wal_senders = 4");
$node->value($_) foreach 'CREATE ROLE operator LOGIN', 'CREATE ROLE "Guest" LOGIN', map { "CREATE DATABASE $_" } qw(plain shard);
$node->value("ALTER ROLE operator SET $_") foreach q{timezone = 'Pacific/Kiritimati'}, q{datestyle = 'SQL, DMY'}, 'default_transaction_isolation = serializable';
$node->safe_psql('plain', slurp_file('clients/python/idem/idem-plain.sql'));
$node->install('shard');
$node->value(q{SELECT idem.grant_rights('operator', 'operator')}, $_) foreach qw(postgres plain shard);

my ($from, $to);
delete $ENV{PGAPPNAME};

sub login { my ($database, $server) = @_; return ($server // $node)->connstr($database) . ' user=operator' }

sub command_of
{
	my ($topic, %options) = @_;

	%options = (from => login($from), to => login($to), topic => $topic, consumer => 'c', format => 'csv', %options);
	return [ $ENV{IDEM_AUDIT}, map { my $name = $_; map { ("--$name", $_) } ref $options{$name} ? @{ $options{$name} } : $options{$name} } sort keys %options ];
}

# "found" has the exit status, and then KEY=STATE of each listed event.
sub audit
{
	my (@arguments) = @_;

	IPC::Run::run(command_of(@arguments), \'', \my $output, \my $errors);
	my $found = join ' ', $? >> 8, map { /^(\w+),.*,"'(.*)"$/ ? "$2=$1" : () } split /\n/, $output;
	return { found => $found, output => $output, errors => $errors };
}

# Writes an event that was published an hour ago, and returns its id.  The columns are SQL.
sub event
{
	my ($topic, $key, %columns) = @_;

	%columns = (
		topic => "'$topic'", partition_key => "E'$key'", event_type => q{'paid'}, payload => q{'"secret"'}, kafka_partition => 3, kafka_offset => 77,
		created_at => q{now() - interval '1 h'}, published_at => q{now() - interval '1 h'}, %columns);
	return $node->value(sprintf('INSERT INTO idem.outbox (%s) VALUES (%s) RETURNING event_id', join(',', keys %columns), join(',', values %columns)), $from);
}

sub days_ago
{
	my ($days) = @_;

	return (created_at => "now() - interval '24 h' * $days", slot => "(idem.outbox_slot() + 64 - $days) % 64");
}

sub apply { my ($id) = @_; $node->value("SELECT inbox_apply('c', '$id')", $to); return $id }

sub attempt
{
	my ($id, $max_attempts) = @_;

	$node->value("SELECT inbox_fail('c', 't', 3, 77, 'secret', '$id', max_attempts => $max_attempts)", $to);
	return $id;
}

# Without a value, restores the default.
sub set_retention
{
	my ($retention) = @_;

	return $node->value("ALTER DATABASE $to SET idem.inbox_retention = " . ($retention ? "'$retention'" : 'DEFAULT')) if $to =~ /postgres|shard/;
	return $node->value('DELETE FROM idem.settings' . ($retention ? "; INSERT INTO idem.settings VALUES ('inbox_retention', '$retention')" : ''), $to);
}

# A real loss of 7 days, and an id and a discarded letter of 9, which a sweep before 0.7.0 has removed.
sub expire_under_old_default
{
	my ($topic) = @_;

	event($topic, 'lost', event_id => 'gen_random_uuid()', days_ago(7));
	my $applied = apply(event($topic, 'v4', event_id => 'gen_random_uuid()', days_ago(9)));
	my $discarded = attempt(event($topic, 'discarded', days_ago(9)), 1);

	$node->value(<<"END", $to);
SELECT inbox_discard('c', '$discarded', reason => 'test');
UPDATE idem.inbox SET applied_at = now() - interval '9 d' WHERE event_id = '$applied';
UPDATE idem.dead_letter SET settled_at = now() - interval '9 d' WHERE event_id = '$discarded';
END
	set_retention('8d');
	$node->safe_psql($to, 'CALL idem_sweep()');
	return set_retention();
}

foreach my $ends ([qw(postgres plain)], [qw(plain postgres)])
{
	($from, $to) = @$ends;
	note "from $from to $to";
	apply(event('t', 'applied'));
	apply(event('t', 'v4', event_id => 'gen_random_uuid()'));
	$node->value(sprintf(q{SELECT idem_resend('%s')}, apply(event('t', 'resent'))), $from);
	$node->value(sprintf(q{SELECT inbox_discard('c', '%s', reason => 'test')}, attempt(event('t', 'discarded'), 1)), $to);
	event('t', 'just written', created_at => 'now()', published_at => 'NULL');
	event('t', 'just published', published_at => 'now()');
	event('other', 'other topic');
	my $clean = audit('t', grace => '50min');
	is($clean->{found}, '0', 'all is accounted for');
	like($clean->{errors}, qr/ 3  applied .* 1  discarded .* 2  recent /s, 'and counted');
	apply(event('variant', 'a', event_id => q{'01890a5d-ac96-774b-0cce-b302099a8057'}));
	is(audit('variant')->{found}, '0', 'an id that only looks like version 7');

	event('u', 'a', published_at => 'NULL');
	event('u', 'b', published_at => 'NULL', parked_at => 'now()');
	attempt(event('u', 'c'), 5);
	$node->value(q{UPDATE idem.inbox_attempt SET retry_at = now() + interval '1 h'}, $to);
	attempt(event('u', 'd'), 1);
	$node->value(sprintf(q{SELECT inbox_requeue('c', '%s')}, attempt(event('u', 'e'), 1)), $to);
	attempt(apply(event('u', 'committed-early')), 1);
	$node->value(sprintf(q{SELECT inbox_apply('another', '%s')}, event('u', 'f')), $to);
	event('u', 'g', event_id => 'gen_random_uuid()', days_ago(7));
	my $states = audit('u');
	is($states->{found}, "1 a=unpublished b=parked c=retrying d=dead e=retrying committed-early=dead f=missing g=missing", 'each state');
	unlike("$states->{output}$states->{errors}", qr/secret/, 'neither a payload nor an error is shown');

	apply(event('swept', 'v7', event_id => "(lpad(to_hex((extract(epoch FROM now())::bigint - 20 * 86400) * 1000), 12, '0') || '70008000000000000001')::uuid"));
	my $timeless = apply(event('swept', 'v4', event_id => 'gen_random_uuid()', days_ago(16)));
	$node->value("UPDATE idem.inbox SET applied_at = now() - interval '16 d' WHERE event_id::text ~ '$timeless|000000000001'", $to);
	is(audit('swept')->{found}, '0', 'old ids are found');
	$node->value('CALL idem_sweep()', $to);
	is(audit('swept')->{found}, '2 v7=unknown v4=unknown', 'and unknown after the sweep');
	expire_under_old_default('former');
	is(audit('former')->{found}, '1 lost=missing v4=unknown discarded=unknown', 'what has expired under the default of 0.6.0 is not missing');
	foreach my $case ([ '-1', qr/g=missing/ ], [ $to eq 'postgres' ? 20_000 : '14d', qr/g=missing/ ], [ '6d', qr/f=missing g=unknown/ ])
	{
		my ($retention, $expected) = @$case;
		set_retention($retention);
		like(audit('u')->{found}, $expected, "a retention of $retention");
	}

	$node->value(sprintf(q{SELECT inbox_hold('c', 'h', 0, 0, '%s', 'k', '')}, event('h', 'k')), $to);
	is(audit('h')->{found}, '1 k=held', 'a held letter');
	$node->value(sprintf(q{INSERT INTO idem.inbox_attempt (consumer, event_id, attempts, retry_at) VALUES ('c', '%s', 0, now())}, event('released', 'k')), $to);
	is(audit('released')->{found}, '1 k=missing', 'the counter that a released letter leaves is no retry');
}
$node->value(q{UPDATE idem.inbox_attempt SET retry_at = now() - interval '1 h'}, $to);
like(audit('u')->{found}, qr/c=missing/, 'a retry that never came');

($from, $to) = qw(shard shard);
is(audit('t')->{found}, '2', 'empty tables prove nothing');
expire_under_old_default('updated');
$node->value("ALTER DATABASE $to SET session_preload_libraries = idem");
is(audit('updated')->{found}, '1 lost=missing v4=unknown discarded=unknown', "the library's new default says nothing about last week");
event('chosen', 'lost', event_id => 'gen_random_uuid()', days_ago(14));
set_retention('15d');
is(audit('chosen')->{found}, '1 lost=missing', 'a retention that was set counts in full');
($from, $to) = qw(postgres plain);

# ---- a consumer on two shards ----

# Each state that a shard can have of an event, in their order of precedence, with what the audit then lists.
my $fail = q{SELECT inbox_fail('sharded', 't', 0, 0, 'bug', 'ID', max_attempts => 1)};
my @on_a_shard = (
	[ dead => $fail ],
	[ held => q{SELECT inbox_hold('sharded', 'h', 0, 0, 'ID', 'ID', '')} ],
	[ retrying => "$fail; SELECT inbox_requeue('sharded', 'ID')" ],
	[ applied => q{SELECT inbox_apply('sharded', 'ID')} ],
	[ discarded => "$fail; SELECT inbox_discard('sharded', 'ID', reason => 'test')" ],
	[ retrying => q{INSERT INTO idem.inbox_attempt VALUES ('sharded', 'ID', 1, now() + interval '1 h')} ],
	[ unknown => q{INSERT INTO idem.inbox_forgotten (consumer, slot, first_id, last_id)
		VALUES ('sharded', idem.inbox_slot('ID'), 'ID', 'ID')} ],
	[ missing => 'SELECT' ]);
my @shards = map { login($_) } qw(plain shard);
my @listed;
foreach my $i (keys @on_a_shard)
{
	foreach my $j (keys @on_a_shard)
	{
		my $event = event('shards', "$i$j");
		my $state = $on_a_shard[ min($i, $j) ][0];

		$node->value($on_a_shard[$i][1] =~ s/ID/$event/gr, 'plain');
		$node->value($on_a_shard[$j][1] =~ s/ID/$event/gr, 'shard');
		push @listed, "$i$j=$state" unless $state =~ /applied|discarded/;
	}
}
my $sharded = audit('shards', to => \@shards, consumer => 'sharded');
is($sharded->{found}, "1 @listed", 'each pair of states');
like($sharded->{errors}, qr/ 9  applied .* 7  discarded /s, 'an id on both shards counts once');

$node->value(sprintf(q{SELECT inbox_apply('lonely', '%s')}, event('one-shard', 'a')), 'plain');
event('retentions', 'a', days_ago(7));
is(audit('retentions', to => $shards[1])->{found}, '1 a=missing', 'one shard remembers 15 days');
foreach my $order (\@shards, [ reverse @shards ])
{
	is(audit('retentions', to => $order)->{found}, '2 a=unknown', 'but the other only 6');
	is(audit('one-shard', to => $order, consumer => 'lonely')->{found}, '0', 'one shard knows the consumer');
}
like(audit('one-shard', to => \@shards, consumer => 'misspelt')->{errors}, qr/no row of this consumer/, 'or none');
my $unreached = audit('one-shard', to => [ $shards[0], login('absent') ], consumer => 'lonely');
like("$unreached->{found} $unreached->{errors}", qr/\A2 .*--to number 2: /s, "a shard that can't be reached is named");

# ---- types, ranges and pages ----

event('types', 'a', event_type => q{'a,"b"'});
event('types', 'header', headers => q{'[["x", "ce_type"], ["ce_type", "refunded"]]'});
event('types', 'none', event_type => 'NULL');
apply(event('types', 'applied'));
is(audit('types', type => 'paid')->{found}, '0', 'other types are left out');
is(audit('types', type => [ 'a,"b"', 'refunded', 'types' ])->{found}, '1 a=missing header=missing none=missing', 'a type is what the relay sends');
like(audit('types', type => [qw(paid refnded)])->{errors}, qr/a type of \{refnded\}/, 'one misspelt type is named');
like(audit('types', grace => '1d')->{errors}, qr/No event was checked/, 'as is a run that has checked nothing');

event('days', "d$_", days_ago($_)) foreach 3, 2, 1;
event('days', 'not read', slot => '(idem.outbox_slot() + 30) % 64');
is(audit('days', since => $node->value(q{SELECT now() - interval '49 h'}))->{found}, '1 d2=missing d1=missing', '--since reads only its days');
like(audit('days')->{found}, qr/not read/, 'and the default all');
is(audit('days', since => $_)->{found}, '1 d2=missing d1=missing', "--since $_") foreach '49h', '2d 30min', '2.5 Days', '49 hours ago';
is(audit('days', since => '90s')->{found}, '2', 'a duration without events');

# A date may begin like a duration, and PostgreSQL reads UTC+3 as west of Greenwich.
my %start_of = ('1 dec 2020' => '2020-12-01 00:00:00', '3sep2020' => '2020-09-03 00:00:00', '2020-01-02 14:00:00.5 UTC+3' => '2020-01-02 17:00:00');
like(audit('days', since => $_)->{errors}, qr/^Range in UTC: from $start_of{$_} to .*\nTopic days/m, "the range of --since $_") foreach sort keys %start_of;
like(audit('days', format => 'table')->{errors}, qr/^Range in UTC: from the oldest event to [-0-9]+ [0-9:]+$/m, 'the default range');
my $before = $node->value(q{SELECT date_trunc('second', now())});
my ($start, $end) = audit('days', since => '3h', grace => '1h')->{errors} =~ /^Range in UTC: from (.*) to (.*)$/m;
is($node->value("SELECT timestamp '$end' - '$start', timestamptz '$end+00' + '1 h' BETWEEN '$before' AND now()"), '02:00:00|t', 'the range of two durations');

$node->value(q{INSERT INTO idem.outbox (seq, slot, event_id, topic, partition_key, published_at)
	SELECT 1e6 + n, (idem.outbox_slot() + 60) % 64, md5(n::text)::uuid, 'pages', n, now() - interval '1 h'
	FROM unnest('{0,1,9999,10000,10001,20000,9000000000}'::bigint[]) AS n});
apply($node->value(q{SELECT md5('1')::uuid}));
is(audit('pages')->{found}, join(' ', 1, map { "$_=missing" } 0, 9999, 10_000, 10_001, 20_000, 9e9), 'the edges of pages');

# ---- output ----

my $id = event('text', '=1+"2"\x1b[2J\n\u009b\u202e\\\\\u00e9', event_type => q{'007'}, published_at => 'NULL', created_at => q{'2020-01-02 03:04:05+01'});
my $key = '=1+"2"\x1b[2J\x0a\xc2\x9b\xe2\x80\xae\\\\' . "\xc3\xa9";
is(audit('text')->{output},
	qq{state,event_id,created_at,partition,offset,type,key\nunpublished,$id,2020-01-02T02:04:05Z,3,77,"'007","'${\ ($key =~ s/"/""/gr)}"\n}, 'CSV');
like(audit('text', format => 'table')->{output}, qr/^unpublished +$id +\S+ +3 +77 +007 +\Q$key\E\n\nTopic text/m, 'a table');
like(audit('text', format => 'prometheus', consumer => 'a"\\')->{output},
	qr/^idem_audit_status(\{topic="text",consumer="a\\"\\\\")\} 1\n.*^idem_audit_events\1,state="unpublished"\} 1$/ms, 'metrics');
my $failed = audit('t', format => 'prometheus', to => login('template1'))->{output};
like($failed, qr/^idem_audit_status\{.*\} 2$/m, 'a failure has a status');
unlike($failed, qr/idem_audit_events/, 'but no counts');
like($failed, qr/^$_\{/m, "$_ of the alert exists") foreach slurp_file('examples/monitoring/alerts.yml') =~ /(idem_audit_\w+)/g;
IPC::Run::run(command_of('t'), '>', \my $piped, '2>pty>', \my $terminal);
like($terminal, qr/\r\d+ % of the outbox/, 'a terminal gets the progress');
IPC::Run::run(command_of('types', type => 'paid'), '>', '/dev/full');
is($? >> 8, 2, 'a report that is not written is no success');

# ---- mistakes ----

foreach my $case (
	[ qr/no event of this topic/, topic => 'misspelt' ],
	[ qr/no row of this consumer/, consumer => 'misspelt', grace => '1d' ],
	[ qr/Check --type/, type => 'misspelt' ],
	[ qr/--topic can be given only once/, topic => [ 't', 'u' ] ],
	[ qr/--to needs a value/, to => '' ],
	[ qr/carriage return/, consumer => "c\r" ],
	[ qr/Write them like/, since => 'soon' ],
	(map { [ qr/Write them like/, since => $_ ] } '14:00', '90', '2026-11', '-1h', '1.2.3h', '999999y'),
	[ qr/negative/, grace => '-1h' ],
	[ qr/--to: .*Install idem/s, to => login('template1') ],
	[ qr/--from: .*grant_rights\('operator', '"Guest"'\)/s, from => $node->connstr('plain') . ' user=Guest' ],
	[ qr/\A(?!.*hunter2).*--to has the URI parameter "pgbouncer"/s, to => 'postgresql://u:hunter2@127.0.0.1:1/d?pgbouncer=hunter2' ],
	[ qr/\A(?!.*hunter2).*--to is malformed/s, to => login('plain') . ';password=hunter2' ])
{
	my ($message, @options) = @$case;
	my $result = audit('t', @options);

	is($result->{found}, '2', "--$options[0]: it could not tell");
	like($result->{errors}, $message, 'and says why');
}

foreach my $case (
	[ '--sinse is an unknown option', '--sinse', '1h' ],
	[ '--password is an unknown option', '--password=hunter2' ],
	[ '-W is an unknown option', '--from', 'password=hunter2', '-Whunter2' ],
	[ 'argument 2 is an unknown option', 'password=hunter2', '--topostgresql://me:hunter2@db' ],
	[ 'argument 1 is an unknown option', "-\e[2J" ],
	[ '--since needs a value', '--from', 'password=hunter2', '--since' ],
	[ '--version takes no value', '--version=hunter2' ],
	[ 'an argument belongs to no option; put a connection string or a time in quotes', '-h', 'db' ])
{
	my ($message, @arguments) = @$case;

	command_checks_all([ $ENV{IDEM_AUDIT}, @arguments ], 2, [qr/\A\z/], [qr/\Aidem-audit: \Q$message\E\nTry "idem-audit --help"\.\n\z/], $message);
}
command_like([ $ENV{IDEM_AUDIT}, '-h' ], qr/^Usage: idem-audit/m, '-h');

# ---- while things move ----

my $moving = attempt(event('moving', 'fails'), 5);
my $late = event('moving', 'late', published_at => 'NULL');
my $expiring = event('moving', 'expires');
my $consumer = $node->session($to);
$consumer->query("BEGIN; LOCK idem.inbox_forgotten; SELECT inbox_fail('c', 't', 3, 77, 'bug', '$moving', max_attempts => 1)");
my $running = IPC::Run::start(command_of('moving'), \'', \my $listed, \my $summary);
wait_until('the audit has read the outbox', sub { return $node->value('SELECT count(*) FROM pg_locks WHERE NOT granted') });
is($node->value(q{SELECT state FROM pg_stat_activity WHERE application_name = 'idem-audit' AND datname = 'postgres'}), 'idle', 'it holds no snapshot meanwhile');
$node->value("UPDATE idem.outbox SET published_at = now() WHERE event_id = '$late'");
$node->value("DELETE FROM idem.outbox WHERE event_id = '$expiring'");
$consumer->query('COMMIT');
$running->finish;
like($summary, qr/:\n +1  recent .*\n +1  dead .*\nSome/, 'events that move on or expire during an audit are not missing');

# ---- a pooler, and a standby ----

my $pooler = Idem::Pooler->new($node, 3);
is(audit('u', from => $pooler->connstr($from), to => $pooler->connstr($to))->{found}, audit('u')->{found}, 'through a transaction pooler');
$pooler->stop;

$node->backup('base');
my $standby = PostgreSQL::Test::Cluster->new('standby');
$standby->init_from_backup($node, 'base', has_streaming => 1);
$standby->start;
event('standby', 'lost');
$node->wait_for_catchup($standby);
is(audit('standby', from => login($from, $standby), to => login($to, $standby), grace => '30min')->{found}, '1 lost=missing', 'on a standby');
my ($by_order, $in_consumer) = blocks('Start from an order number', 'sql');
$node->value('CREATE ROLE support LOGIN');
foreach my $database (qw(postgres plain))
{
	$node->value(q{SELECT idem.grant_rights('support', 'support'),
		inbox_apply('shipping', outbox_emit('by.order', 8812, 'placed', '{}'))}, $database);
	$node->wait_for_catchup($standby);
	my ($found) = split /\|/, $standby->safe_psql($database, $by_order, extra_params => [qw(-U support)]);
	like($standby->safe_psql($database, $in_consumer =~ s/[-0-9a-f]{36}/$found/r, extra_params => [qw(-U support)]),
		qr/^shipping\|applied\|/m, "$database: support gets from an order number to the verdict, on a standby");
}
$standby->safe_psql('postgres', 'SELECT pg_wal_replay_pause()');
$standby->poll_query_until('postgres', q{SELECT pg_get_wal_replay_pause_state() = 'paused'}) or die 'the standby does not pause';
apply(event('behind', 'applied'));
$node->wait_for_catchup($standby, 'flush');
is(audit('behind', to => login($to, $standby), grace => 0)->{found}, '2 applied=unknown', "the consumer's standby is behind");
my @one_behind = (login($to, $standby), login('shard'));
is(audit('behind', to => $_, grace => 0)->{found}, '2 applied=unknown', 'or that of one of its shards')
  foreach \@one_behind, [ reverse @one_behind ];
is(audit('types', from => login($from, $standby), type => 'paid', grace => 0)->{found}, '2', "the producer's is");
$standby->stop('immediate');

# ---- the manual ----

$node->value("SELECT idem_try_insert('$_->[0]', '$_->[1]', sha256('$_->[2]'), 'pay')") foreach [qw(42 k1 a)], [qw(42 k2 a)], [qw(42 k3 b)], [qw(43 k1 a)];
$id = event('payments', 'customer', aggregate_id => q{(SELECT resource_id FROM idem.idempotency WHERE idempotency_key = 'k3')});
my ($in_producer, $when_due) = blocks('Start from a customer', 'sql');
my (undef, $repeated) = blocks('It happened twice', 'sql');
my @as_operator = (extra_params => [qw(-U operator)]);
like($node->safe_psql($from, $in_producer, @as_operator), qr/^k3\|.*\|$id\|paid\|payments\|.*\|3\|77$/m, 'from the customer to the offset');
$node->value("SELECT inbox_fail('dead', 't', 3, 77, 'bug', '$id', max_attempts => 1), inbox_fail('failing', 't', 3, 77, 'bug', '$id')", $to);
apply($id);
is(join(' ', $node->safe_psql($to, $in_consumer =~ s/[-0-9a-f]{36}/$id/r, @as_operator) =~ /^(\w+\|\w+)/mg),
	'c|applied dead|dead failing|retrying', 'and on to each consumer');
like($node->safe_psql($from, $repeated, @as_operator), qr/\A42\|pay\|k1\|k2\|[^\n]*\z/, 'a request that was repeated under a fresh key');
$node->value(q{SELECT idem_schedule(42, 'later', 'sms', delay => '7 days'), idem_schedule(42, 'now', 'sms')});
my %is_overdue = $node->safe_psql($from, $when_due, @as_operator) =~ /^(later|now)\|[^|]+\|(\w)/mg;
is_deeply(\%is_overdue, { later => 'f', now => 't' }, "next week's call is not overdue");

local @ENV{qw(PAYMENTS ENROLLMENT PATH)} = (login($from), login($to), dirname($ENV{IDEM_AUDIT}) . ":$ENV{PATH}");
command_ok([ 'env', '--chdir', PostgreSQL::Test::Utils::tempdir(), 'sh', '-c', join '', blocks('Send missing events again') ], 'the commands that resend');
is(audit('payments', consumer => 'enrollment')->{found}, '1 customer=unpublished', 'give the event back to the relay');

# The list may have been through a spreadsheet.
my (undef, $resend) = blocks('Send missing events again');
my $folder = PostgreSQL::Test::Utils::tempdir();
my $RESENT = q{SELECT string_agg(partition_key, ' ' ORDER BY seq) FROM idem.outbox WHERE topic = 'saved' AND published_at IS NULL};
event('saved', $_) foreach qw(first second);
attempt(event('saved', 'dead'), 1);
my $audit_csv = audit('saved')->{output};

# Returns the exit status and the keys of the resent events, and the errors.
sub resend_from
{
	my ($csv) = @_;

	$node->value(q{UPDATE idem.outbox SET published_at = created_at WHERE topic = 'saved'}, $from);
	unlink "$folder/audit.csv";
	append_to_file("$folder/audit.csv", $csv);
	IPC::Run::run([ 'env', '--chdir', $folder, 'sh', '-c', $resend ], \'', \my $output, \my $errors);
	my $status = $? >> 8;
	return [ "$status " . ($node->value($RESENT, $from) // ''), $errors ];
}

my %saved = (
	'semicolons' => $audit_csv =~ tr/,/;/r,
	'tabs' => $audit_csv =~ tr/,/\t/r,
	'every cell quoted' => $audit_csv =~ tr/"//dr =~ s/([^,\n]+)/"$1"/gr,
	'CR as the line end' => $audit_csv =~ tr/\n/\r/r,
	'a byte order mark and no header' => $audit_csv =~ s/\A.*\n/\xEF\xBB\xBF/r);
is_deeply(resend_from($saved{$_}), [ '0 first second', '' ], "a list with $_ resends the missing events") foreach sort keys %saved;
like(join('', @{ resend_from($audit_csv =~ s/^/note,/mgr) }), qr/\A1 Nothing was resent/, 'a list that has another first column is refused');

done_testing();
