# A failover to an asynchronous standby: copying the old primary's WAL and the check for lost transactions in
# docs/failover.md, and the list of what was lost in docs/recovery.md.
#
# The original has three standbys, and each is promoted as if it were the only one.  "early" is cut off first, and the
# original removes WAL that it lacks.  "slotted" and "rescued" are cut off later, and from then on no event reaches
# Kafka.  Only "rescued" gets the missing WAL.
#
# needs: kafka psycopg
# forms: extension plain

use strict;
use warnings FATAL => 'all';

use Digest::MD5 qw(md5_hex);
use IO::Socket::INET;
use PostgreSQL::Test::Utils;
use Test::More;

use Idem::Cluster;
use Idem::Consumer;
use Idem::Kafka;
use Idem::Readme;
use Idem::Recovery qw($folder operate_on step succeed sql save_records);
use Idem::Wait;

my $kafka = Idem::Kafka->new;
$kafka->create_topics([qw(shop.orders shop.invoices)], 1);
my $original = Idem::Cluster->start_new('original', kafka => $kafka, conf => <<'END');
fsync = off
wal_level = replica
max_wal_senders = 5
checkpoint_timeout = 1d
wal_retrieve_retry_interval = 100ms
idem.source = '/idem/shop'
END
my $node = operate_on($original);

# Like the host of a failed primary, this never answers a standby that connects to it.
my $silent_host = IO::Socket::INET->new(LocalAddr => '127.0.0.1', Listen => 16) or die "listen: $!";

my ($copy_wal, $check_wal) = listings_of('docs/failover.md', q{Copy the old primary's WAL}, 'sh');

sub column { my ($query) = @_; return join ' ', sort split /\n/, $node->value($query) }

# A request, whose key is its customer's name.  Returns the id of its event, or nothing for a replay.
sub place
{
	my ($customer) = @_;

	return $node->value("SELECT place('$customer')");
}

# Gives "billing" the order of each of these customers from Kafka.
sub consume
{
	my (@customers) = @_;
	my %is_wanted = map { $_ => 1 } @customers;

	for my $record (grep { $is_wanted{ $_->{key} } } read_topic($kafka, 'shop.orders'))
	{
		my $id = header($record, 'ce_id');

		$node->value(<<~"END");
			WITH inbox AS MATERIALIZED (SELECT inbox_apply('billing', '$id') AS is_new)
			INSERT INTO invoices SELECT '$record->{key}' FROM inbox WHERE is_new
			END
	}
	return;
}

sub make_dead_letter
{
	my ($id, $offset) = @_;

	return $node->value("SELECT inbox_fail('ledger', 'shop.orders', 0, $offset, 'failed', '$id', max_attempts => 1)");
}

sub start_standby
{
	my ($name, $settings) = @_;
	my $standby = Idem::Cluster->new($name);

	$standby->init_from_backup($original, 'base', has_streaming => 1);
	@$standby{qw(plain kafka)} = @$original{qw(plain kafka)};
	$standby->append_conf('postgresql.conf', $settings // '');
	$standby->start;
	return $standby;
}

sub cut_off
{
	my ($standby) = @_;
	my $senders = q{SELECT count(*) FROM pg_stat_replication WHERE application_name = '} . $standby->name . q{'};

	$original->wait_for_catchup($standby, 'replay', $original->lsn('flush'));
	$standby->set(primary_conninfo => 'host=127.0.0.1 port=' . $silent_host->sockport);
	wait_until('the standby is cut off', sub { return !$original->value($senders) });
	return;
}

# The listings for the WAL run as a superuser, whereas Idem::Recovery connects as idem's owner.
sub as_superuser { my ($commands) = @_; return succeed("unset PGUSER\n$commands") }

# Runs the first listing for a standby, and returns a function that runs the second and returns its "complete".
sub copy_wal
{
	my ($from, $to) = @_;
	my $folders = sprintf "OLD='%s' PGDATA='%s'", $from->data_dir, $to->data_dir;

	$node = operate_on($to);
	my ($variable) = as_superuser("$folders\n${copy_wal}echo last=\$last") =~ /^(last=.*)/m;
	return sub { return (as_superuser("$variable\n$check_wal") =~ /^ ([tf]) +\|/m)[0] };
}

sub wal_of
{
	my ($standby) = @_;

	return { map { $_ => md5_hex(slurp_file($_)) } glob $standby->data_dir . '/pg_wal/0*' };
}

# Takes the check after a promotion, and returns the recovery point and the events that it finds.
sub check_for_loss
{
	my $point = sql(blocks('Check for lost transactions', 'sql'));

	save_records($point);
	succeed(step(5, 'sh'));
	return ($point, sql((step(7, 'sql'))[0], 'SELECT event_id FROM lost ORDER BY kafka_offset'));
}

# Returns the rows of lost-work.txt.  Of a key's values, only the operation and the state are kept.
sub lost_work
{
	my ($point) = @_;
	my $listing = listing_of('docs/recovery.md', 'List what was lost', 'sh') =~ s/2026-11-30 14:00\+00/$point/r;

	is(succeed('COPY="' . $original->connstr('postgres') . "\"\n$listing"), '', 'the listing prints nothing');
	my (undef, @rows) = grep { /\|/ } split /\n/, slurp_file("$folder/lost-work.txt");
	return [ sort map { s/^ +| +$//gr =~ s/ *\| */|/gr =~ s/ [-0-9a-f]{36} \d+//gr } @rows ];
}

# ---- the original, and its standbys ----

sql(<<'END');
CREATE TABLE orders (id bigint GENERATED ALWAYS AS IDENTITY PRIMARY KEY, customer text);
CREATE TABLE invoices (customer text);
CREATE FUNCTION place(customer text) RETURNS uuid LANGUAGE plpgsql AS $$
DECLARE
	claim record := idem_try_insert('web', customer, sha256(''), 'order');
BEGIN
	IF NOT claim.run THEN
		RETURN NULL;
	END IF;
	INSERT INTO orders (customer) VALUES (customer);
	PERFORM idem_complete('web', customer, claim.attempt, 201, '{}'::jsonb);
	RETURN outbox_emit('shop.orders', customer, 'order-placed', '{}');
END $$;
END
$original->value(q{SELECT pg_create_physical_replication_slot('slotted', true)});
$original->backup('base');
my $early = start_standby('early');
my $slotted = start_standby('slotted', q{primary_slot_name = 'slotted'});
my $rescued = start_standby('rescued');

my $began = $node->value('SELECT now()');
my %event = map { $_ => place($_) } qw(ann bob cleo);
$original->wait_published;
consume('ann');
make_dead_letter($event{ann}, 0);
make_dead_letter($event{bob}, 1);
$original->value(q{UPDATE idem.dead_letter SET created_at = created_at - interval '1 day' WHERE kafka_offset = 1});
cut_off($early);
my $cut_off = $node->value('SELECT now()');

# ---- what only "early" loses ----

$event{$_} = place($_) for qw(dana retried);
$original->wait_published;
consume(qw(bob cleo));
make_dead_letter($event{cleo}, 2);
$node->value("SELECT inbox_discard('ledger', '$event{bob}', reason => 'not needed')");

my $segment = $original->value('SELECT pg_walfile_name(pg_switch_wal())');
$original->wait_for_catchup($rescued, 'replay', $original->lsn('flush'));
wait_until('the original has removed WAL that "early" lacks',
	sub { $original->value('CHECKPOINT'); return !-e $original->data_dir . "/pg_wal/$segment" });

# ---- what all three lose, in a segment that two have partly received and in the next ----

# The plain SQL install has no such setting, but a relay that is down or behind has the same effect.
$original->{plain} ? $original->stop_relay('postgres') : $original->set('idem.standby_slots' => 'slotted');
cut_off($_) for $slotted, $rescued;
$event{unsent} = place('unsent');
$original->value('SELECT pg_switch_wal()');
$event{last} = place('last');
$original->wait_state('waiting for standby') unless $original->{plain};
my $all_orders = column('TABLE orders');
$original->stop('immediate');

# ---- copy the WAL ----

my $wal = wal_of($slotted);
copy_wal($early, $slotted);
is_deeply(wal_of($slotted), $wal, 'the WAL of an earlier snapshot does not overwrite that of a standby');

my $complete = copy_wal($original, $rescued);
wait_until('the standby has replayed the copied WAL', sub { return $complete->() eq 't' });
is(column('TABLE orders'), $all_orders, 'a standby that is complete has every order before its promotion');

$complete = copy_wal($original, $early);
is($complete->(), 'f', 'with a gap in the WAL, the standby is not complete');
$early->promote;
is(column('SELECT customer FROM orders'), 'ann bob cleo', 'it can be promoted with the orders that it had');
is($complete->(), 'f', 'and was not merely slow, since a promotion replays all that it can');

# ---- the original, started as a copy ----

$original->append_conf('postgresql.auto.conf', listing_of('docs/recovery.md', 'Take rows from a copy', 'ini'));
$original->start;

my @unsent = map { ("event|shop.orders|$event{$_}|order-placed|", "key|web|$_|order COMPLETED|") } qw(unsent last);

# ---- a loss that Kafka does not show ----

$slotted->promote;
$node = operate_on($slotted);
my ($point, $found) = check_for_loss();
is($found, '', 'the check finds nothing if the lost events have not reached Kafka');
is_deeply(lost_work($point), [ sort @unsent ], 'but the list has them, and their requests');
$slotted->stop;

# ---- the service carries on after a loss ----

$node = operate_on($early);
$node->start_relay('postgres');
place($_) for qw(retried eve);
$node->wait_published;

($point, $found) = check_for_loss();
is($node->value("SELECT '$point' BETWEEN timestamptz '$began' AND '$cut_off'"), 't', 'the recovery point is found');
is($found, "$event{dana}\n$event{retried}", 'the check lists the lost events that Kafka has');
is($node->value('SELECT count(*) FROM idem.paused'), 0, 'and pauses nothing');

my @lost = (
	@unsent,
	(map { "event|shop.orders|$event{$_}|order-placed|" } qw(dana retried)),
	'key|web|dana|order COMPLETED|',
	'key|web|retried|order COMPLETED|order COMPLETED',
	(map { "message|billing|$event{$_}|applied|" } qw(bob cleo)),
	"dead letter|ledger|$event{cleo}|dead|",
	"dead letter|ledger|$event{bob}|discarded|");
is_deeply(lost_work($point), [ sort @lost ], 'the list has all lost work and nothing else, and shows the retried key');

place('dana');
ok((grep { $_ eq 'key|web|dana|order COMPLETED|order COMPLETED' } @{ lost_work($point) }),
	'a later list shows a later retry');

# ---- a mark, and a rewind ----

my ($mark) = section_of('docs/recovery.md', 'Repair the rows') =~ /`(SELECT inbox_apply.*?)`/ or die 'no mark';
sql($mark =~ s/EVENT_ID/$event{bob}/r);
consume(qw(ann bob cleo));
is(column('TABLE invoices'), 'ann cleo', 'a rewind applies a lost message, but not one that is marked');

# ---- the standby that got the WAL ----

$rescued->promote;
$node = operate_on($rescued);
$node->start_relay('postgres');
is(place('last'), '', 'after a promotion with the copied WAL, a retry of the last request is a replay');
$node->wait_published;
is(join(' ', map { header($_, 'ce_id') } grep { $_->{key} =~ /^(?:unsent|last)$/ } read_topic($kafka, 'shop.orders')),
	"@event{qw(unsent last)}", 'and the events that were waiting reach Kafka');

done_testing();
