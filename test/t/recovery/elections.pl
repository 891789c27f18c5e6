# On three brokers, both relays notice what an unclean election has lost, and raise no alarm at a clean one.
#
# needs: kafka relay
# forms: both

use strict;
use warnings FATAL => 'all';

use PostgreSQL::Test::Utils;
use Test::More;

use Idem::Cluster;
use Idem::Consumer;
use Idem::Kafka;
use Idem::Wait;

# Each form has a topic of its own, on the brokers 1 and 2.
my @forms = qw(extension plain);
my $kafka = Idem::Kafka->new(nodes => 3);
$kafka->create_topics(\@forms, 1, 'min.insync.replicas' => 1, 'unclean.leader.election.enable' => 'true');
$kafka->administrate('reassign', $_, 0, '1,2') for @forms;
my @nodes = map { Idem::Cluster->start_new($_, kafka => $kafka, plain => $_ eq 'plain') } @forms;

sub wait_in_sync
{
	return wait_until('both replicas are in sync', sub {
		my ($seen) = run_command([ qw(kcat -L -b), $kafka->brokers ]);
		return (@forms == (() = $seen =~ /replicas: 1,2, isrs: \d,\d$/mg), $seen);
	});
}

sub publish
{
	my ($count) = @_;

	$_->value("SELECT outbox_emit('@{[ $_->name ]}', 'k', 'e', '{}') FROM generate_series(1, $count)") for @nodes;
	$_->wait_published for @nodes;
	return;
}

sub outcome_is
{
	my ($expected, $when) = @_;

	for my $node (@nodes)
	{
		my %in_kafka = map { $_ => 1 } event_ids(read_topic($kafka, $node->name));
		my $lost = grep { !$in_kafka{ $_->{event_id} } } $node->outbox;
		my $warnings = () = slurp_file($node->logfile) =~ /WARNING: .* went back/g;
		my $counted = $node->value_at_rest(q{SELECT value FROM idem.metrics WHERE name ~ 'offset_regressions'});

		is("$lost lost, $counted counted, $warnings logged", $expected, $node->name . ": $when");
	}
	return;
}

for my $broker (1, 2)
{
	wait_in_sync();
	publish(10);
	$kafka->kill9($broker);
	publish(10);
	$kafka->start($broker);
}
outcome_is('0 lost, 0 counted, 0 logged', 'clean elections');

wait_in_sync();
$kafka->stop(2);
publish(42);
$kafka->kill9(1);
$kafka->start(2);
publish(100);
outcome_is('42 lost, 1 counted, 1 logged', 'an unclean election');

done_testing();
