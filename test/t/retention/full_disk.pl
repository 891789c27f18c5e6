# The runbook "The disk is full" as it is printed, in one session of idem's owner.
#
# needs: kafka
# forms: extension plain

use strict;
use warnings FATAL => 'all';

use PostgreSQL::Test::Utils;
use Test::More;

use Idem::Cluster;
use Idem::Consumer;
use Idem::Kafka;
use Idem::Readme;

my $kafka = Idem::Kafka->new;
$kafka->create_topic('t', 2);
my $node = Idem::Cluster->start_new('main', kafka => $kafka, conf => "fsync = off\n");
my ($largest, $allow_writes, $allow_relay, $sweep, $sweep_extension, $sweep_plain, $free_yesterday) =
  blocks('The disk is full', 'sql');
my $free_today = $free_yesterday =~ s/:= 1;/:= 0;/r;
my $owner = $node->session;
$owner->query('SET SESSION AUTHORIZATION idem_owner') if $node->{plain};

sub days { return $node->value(q{SELECT string_agg(partition_key, ' ' ORDER BY partition_key) FROM idem.outbox}) }

sub publish_days_ago
{
	my @ages = @_;

	return $node->value(<<"END");
INSERT INTO idem.outbox (topic, partition_key, slot, created_at, published_at)
SELECT 't', age, (idem.outbox_slot() + 64 - age) % 64, at, at
FROM unnest(ARRAY[@{[ join ',', @ages ]}]) AS age,
	LATERAL (SELECT now() - age * interval '24 h' - interval '2 h') AS day (at)
END
}

sub sweep_when_read_only
{
	publish_days_ago(0, 1, 9);
	$owner->query('SET default_transaction_read_only = on');
	like($owner->query($largest), qr/^idem\.outbox\|\d+ kB$/m, 'the partitions of the outbox are listed as one table');
	$owner->try($sweep);
	is(days(), '0 1 9', 'a read-only sweep frees nothing');
	$owner->query($allow_writes . $sweep);
	return is(days(), '0 1', 'with the remedy, it frees the expired day');
}

# The argument is an age in days that the usual retention keeps.
sub sweep_with_shorter_retention
{
	my ($age) = @_;

	publish_days_ago($age);
	$owner->query($node->{plain} ? $sweep_plain : $sweep_extension);
	is(days(), '0 1', 'a shorter retention leaves only today and yesterday');
	publish_days_ago($age);
	$owner->query('CALL idem_sweep()');
	is(days(), "0 1 $age", 'and the usual one is back afterwards');
	return $owner->query($free_yesterday =~ s/:= 1;/:= $age;/r);
}

sub free_recent_days
{
	my $writer = $node->session;

	$owner->query(q{SET default_transaction_isolation = 'repeatable read'});
	$owner->query($free_yesterday);
	is(days(), '0', 'the listing frees yesterday');

	$writer->query(q{BEGIN; SELECT outbox_emit('t', 'open', 'e', '{}')});
	is($owner->try($free_today)->{sqlstate}, '55P03', 'it does not wait long for an open writer');
	$owner->send($free_today =~ s/'2s'/'1h'/r);
	$node->wait_blocked($owner, 'it waits for that writer');
	$writer->query('COMMIT');
	$writer->quit;
	return like($owner->answer->{error}, qr/has 1 unpublished/, 'and sees the event which commits meanwhile');
}

sub free_published_day
{
	$node->wait_published;
	$node->while_relay_held(sub { $owner->query($free_today) });
	is($node->value(q{SELECT sum(pg_relation_size(relid)) FROM pg_partition_tree('idem.outbox')}),
		0, 'the space is back');
	$node->emit('t', key => 'after');
	$node->wait_published;
	return is(join(' ', sort map { $_->{key} } read_topic($kafka, 't')), 'after open', 'the relay goes on');
}

sub publish_when_read_only
{
	$node->stop_relay('postgres');
	$node->emit('t');
	$owner->query('ALTER DATABASE postgres SET default_transaction_read_only = on');
	$node->launch_relay('postgres');
	$node->{relay}{postgres}->wait_logged(qr/It is read-only/);
	my $admin = $node->session;
	$admin->query($allow_writes);
	$admin->query($allow_relay =~ s/shop_relay/"idem relay"/r);
	$node->wait_published;
	$admin->query('ALTER DATABASE postgres RESET ALL');
	$admin->quit;
	return is(scalar(() = read_topic($kafka, 't')), 3, 'with the remedy, idem-relay publishes on a read-only server');
}

$node->while_relay_held(sub {
	sweep_when_read_only();
	sweep_with_shorter_retention(2);
	if ($node->{plain})
	{
		$owner->query(q{UPDATE idem.settings SET value = '30d' WHERE name = 'event_retention'});
		sweep_with_shorter_retention(9);
	}
	free_recent_days();
});
free_published_day();
publish_when_read_only() if $node->{plain};
$owner->quit;

done_testing();
