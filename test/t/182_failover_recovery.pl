# A failover to an asynchronous standby, after which the service carries on and reuses the ids of lost orders: the
# check of docs/failover.md, and the last section of docs/recovery.md.
#
# An order with an even id has that id as its Kafka key, and one with an odd id has its customer.  Two consumers of the
# database's own topics write a row of "effect" for each event that they apply.  The tables
# "customers" and "loans" are for the case of several tables, in which a loan takes the place of the page's order.

use strict;
use warnings FATAL => 'all';

use PostgreSQL::Test::Utils;
use Test::More;

use Idem::Cluster;
use Idem::Consumer;
use Idem::Kafka;
use Idem::Readme;
use Idem::Recovery qw(operate_on step succeed sql pause save_records);
use Idem::Wait;

my @topics = qw(shop.orders shop.invoices);
my $kafka = Idem::Kafka->new;
$kafka->create_topics(\@topics, 2);
my $original = Idem::Cluster->start_new('original', kafka => $kafka,
	conf => "fsync = off\nwal_level = replica\nmax_wal_senders = 2\nidem.source = '/idem/shop'\n");
my $node = operate_on($original);

sub sorted { my (@words) = @_; return join ' ', sort @words }
sub column { my ($query) = @_; return sorted(split /\n/, $node->value($query)) }

# Returns the new order's id.
sub place
{
	my ($customer) = @_;
	my $id = $node->value("INSERT INTO orders (customer, state) VALUES ('$customer', 'open') RETURNING id");

	$node->value("SELECT announce('shop.orders', 'order-placed', $id)");
	return $id;
}

# The payment is named after the customer and the order, so it is the same if its settle runs again.
sub pay
{
	my ($id) = @_;

	return $node->value(<<~"END");
		UPDATE orders SET state = 'paid' WHERE id = $id;
		SELECT announce('shop.orders', 'order-changed', $id), announce('shop.invoices', 'invoice-issued', $id);
		END
}

# The event of an effect that belongs to no order.  It is JSON in bytes, with a generated id, and with a character for
# which the report shows it in hex.
sub pay_back
{
	my ($payment, $cents) = @_;

	return $node->value(<<~"END");
		SELECT outbox_emit('shop.invoices', NULL, 'cashback-paid', NULL, payload_bytes => convert_to(jsonb_build_object(
			'payment', '$payment', 'cents', $cents, 'invoice', gen_random_uuid(), 'note', U&'\\2028')::text, 'UTF8'))
		END
}

sub create_customer
{
	my ($state) = @_;

	return $node->value(<<~"END");
		WITH new AS (INSERT INTO customers (state) VALUES ('$state') RETURNING id)
		SELECT id FROM new, outbox_emit('shop.orders', id::text, 'customer-created',
			jsonb_build_object('customer', id, 'state', '$state'))
		END
}

# Of a loan's two events, only the first names the customer.
sub lend
{
	my ($customer, $state) = @_;
	my $id = $node->value("INSERT INTO loans (customer, state) VALUES ($customer, '$state') RETURNING id");

	$node->value(<<~"END");
		SELECT
			outbox_emit('shop.orders', '$id', 'loan-placed', '{"loan": $id, "state": "$state", "customer": $customer}'),
			outbox_emit('shop.invoices', '$id', 'loan-billed', '{"loan": $id, "state": "$state"}')
		END
	return $id;
}

# Gives a consumer the records whose values match.
sub consume
{
	my ($consumer, $pattern) = @_;

	for my $record (grep { $_->{value} =~ $pattern } map { read_topic($kafka, $_) } @topics)
	{
		my ($id, $type) = map { header($record, $_) } qw(ce_id ce_type);

		$node->value(<<~"END");
			WITH inbox AS MATERIALIZED (SELECT inbox_apply('$consumer', '$id') AS is_new)
			INSERT INTO effect SELECT '$consumer', '$type', '$record->{value}' FROM inbox WHERE is_new
			END
	}
	return;
}

# ---- the original, and its standby ----

sql(<<'END');
CREATE TABLE orders (id bigint GENERATED ALWAYS AS IDENTITY PRIMARY KEY, customer text DEFAULT 'put back', state text);
CREATE TABLE customers (id bigint GENERATED ALWAYS AS IDENTITY PRIMARY KEY, state text);
CREATE TABLE loans (id bigint GENERATED ALWAYS AS IDENTITY PRIMARY KEY, state text,
	customer bigint REFERENCES customers);
CREATE TABLE effect (consumer text, type text, payload jsonb);
CREATE FUNCTION announce(topic text, type text, order_id bigint) RETURNS uuid RETURN (
	SELECT outbox_emit(topic, CASE id % 2 WHEN 0 THEN id::text ELSE customer END, type, jsonb_strip_nulls(
		jsonb_build_object('order', id, 'customer', customer, 'state', state,
			'payment', CASE state WHEN 'paid' THEN customer || '-' || id END)))
	FROM orders WHERE id = order_id);
END
my ($settled_again, $changed, $deleted) = map { place('ann') } 1 .. 3;
my $old_customer = create_customer('old');
$original->wait_published;
$original->backup('base');
my $standby = Idem::Cluster->new('standby');
$standby->init_from_backup($original, 'base', has_streaming => 1);
@$standby{qw(plain kafka)} = @$original{qw(plain kafka)};
$standby->start;
my $began = $node->value('SELECT now()');
consume($_, qr/./) for qw(billing ledger);
$original->wait_for_catchup($standby);
$standby->safe_psql('postgres', q{ALTER SYSTEM SET primary_conninfo = ''; SELECT pg_reload_conf()});
wait_until('the standby is cut off', sub { return !$node->value('SELECT count(*) FROM pg_stat_replication') });
my $cut_off = $node->value('SELECT now()');

# ---- the lost transactions ----

pay($_) for $settled_again, $changed, $deleted;
my @lost = map { place('dana') } 1 .. 12;
pay($_) for @lost;
pay_back($_, 50) for qw(repeated redone twice);
my %customer = (old => $old_customer, map { $_ => create_customer($_) } qw(displaced missing));
my $displaced_loan = lend($customer{old}, 'reused');
lend($customer{$_}, $_) for qw(old displaced missing);
$original->wait_published;
$original->stop_relay('postgres');
$original->stop('immediate');

# ---- the service carries on ----

$standby->promote;
$node = operate_on($standby);
$node->start_relay('postgres');
my @reused = map { place($_) } qw(bob bob dana dana);
push @reused, map { $node->value(q{INSERT INTO orders (customer, state) VALUES ('eve', 'draft') RETURNING id}) } 1, 2;
cmp_ok($reused[-1], '<=', $lost[-1], 'new orders get the ids of lost ones, also without emitting an event');
my $stranger = create_customer('stranger');
is("$stranger " . lend($stranger, 'stranger'), "$customer{displaced} $displaced_loan", 'so do a customer and a loan');
pay($settled_again);
$node->value("DELETE FROM orders WHERE id = $deleted");
pay_back('repeated', 50);
pay_back('twice', 20);
$node->wait_published;
consume('billing', qr/"ann-$changed"/);

my $point = sql(blocks('Check for lost transactions', 'sql'));
is($node->value("SELECT '$point' BETWEEN timestamptz '$began' AND '$cut_off'"), 't', 'the recovery point is found');
save_records($point);
like(succeed(step(5, 'sh')), qr/no waiting event is compared.* 0 +0 +55 +0 +total/s,
	'without a pause, the check lists the lost events');
is($node->value('SELECT count(*) FROM idem.paused'), 0, 'and pauses nothing');

# ---- steps 3 to 7 ----

pause();
sql(step(6, 'sql'));
my $orders = column('TABLE orders');
my @listings = ('SET client_min_messages = warning;', (step(7, 'sql'))[0],
	blocks('Insert only the missing rows', 'sql'));
@listings = map { s/2026-11-30 14:00\+00/$point/r =~ s/'billing'/'billing', 'ledger'/r } @listings;
my $listed = sql(@listings);
my $marks = column('TABLE failover_marks');

my %is_reused = map { $_ => 1 } @reused;
my @missing = grep { !$is_reused{$_} } @lost;
is(column(q{SELECT * FROM orders WHERE customer <> 'put back'}), $orders, 'no row is overwritten');
is(column(q{SELECT id, state FROM orders WHERE customer = 'put back'}), sorted(map { "$_|paid" } @missing),
	'the missing ones are put back, although their customer has gone on, but not one that was deleted since');
is(column('SELECT row_id, count(*), row_exists, emitted_again FROM failover_events GROUP BY 1, 3, 4'),
	sorted("$settled_again|1|t|t", "$settled_again|1|t|f", "$changed|2|t|f", "$deleted|2|f|f", '|1|f|t',
		map { "$_|3|t|f" } @reused),
	'the events of existing and deleted rows are listed, in both topics, and so are those that were emitted again');
is(column('SELECT consumer, row_id FROM failover_marks JOIN failover_events USING (event_id) WHERE had_applied'),
	"billing|$changed billing|$changed", 'the marks say which of them a consumer had applied');

# Step 14 will delete this repeat, so its lost event must still be applied.
pay_back('redone', 50);
is(sql(@listings), $listed, 'a second run lists the same events');
is(column('TABLE failover_marks'), $marks, 'and keeps the marks');

# ---- several tables ----

my ($read, $insert, $mark) = @listings[ 2 .. 4 ];
my ($list_orders, $move_orders) = blocks('Put back several tables', 'sql');
my @for_customers = map { s/'order-\w+'/'customer-created'/gr =~ s/orders/customers/gr }
  $read =~ s/body ->> 'order'/CASE WHEN type ^@ 'customer-' THEN body ->> 'customer' END/r, $insert;
my @for_loans = map { s/order/loan/gr } $read,
  $insert =~ s/\(id, state\)/(id, state, customer)/r =~ s/body ->> 'state'\K/, (body ->> 'customer')::bigint/r,
  $list_orders;

like(sql(@listings[ 0, 1 ], @for_customers, @for_loans), qr/^$stranger\|\{"state": "displaced", [^\n]*\s*\z/m,
	'the customer whose id has been reused is shown');
my $new_id = $node->value(q{INSERT INTO customers (state) VALUES ('displaced') RETURNING id});
sql($move_orders =~ s/order/loan/gr =~ s/\b17\b/$stranger/r =~ s/1000042/$new_id/r, $mark);
is(column('SELECT loans.state, customers.state FROM loans JOIN customers ON customers.id = customer'),
	sorted(map { "$_|$_" } qw(old displaced missing stranger)), 'each loan belongs to its own customer');

# ---- the rewind ----

consume($_, qr/./) for qw(billing ledger);
for my $consumer (qw(billing ledger))
{
	my $effects = "effect WHERE consumer = '$consumer'";
	my @paid = ("ann-$settled_again", ("ann-$changed") x ($consumer eq 'billing'), map { "dana-$_" } @missing);

	is(column("SELECT payload ->> 'payment' FROM $effects AND type = '$_'"), sorted(@paid),
		"$consumer has applied $_ once for each payment, and never to another customer's order")
	  for qw(order-changed invoice-issued);
	is(column("SELECT payload ->> 'payment' FROM $effects AND type = 'cashback-paid'"), 'redone repeated twice twice',
		'and the events without an order once, of which two for one payment differ');
	is(column("SELECT payload ->> 'state' FROM $effects AND type = '$_'"), 'missing old stranger',
		"and $_ only for loans whose id and customer's id nobody else has got")
	  for qw(loan-placed loan-billed);
}
like(succeed((step(14, 'sh'))[0] =~ s/122/1/r =~ s/invoice-issued/cashback-paid/r), qr/^repeats deleted: 1$/m,
	'what was redone since the pause is deleted');

done_testing();
