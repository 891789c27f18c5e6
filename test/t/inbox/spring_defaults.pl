# Listeners with @Idempotent and without settings, beside an ordinary one.  They stay out of their group in a copy of
# the database, and read a new group's committed records from the start.  Each method gets only its own type, also from
# a requeued dead letter.  positions.pl and consumers.pl have such a listener under faults.
#
# needs: kafka python java_package
# forms: extension

use strict;
use warnings FATAL => 'all';

use PostgreSQL::Test::Utils;
use Test::More;

use Idem::Cluster;
use Idem::Kafka;
use Idem::Listeners;
use Idem::Shop qw(library);
use Idem::Wait;

my $LETTERS = q{SELECT string_agg(encode(message_id, 'escape'), ', ' ORDER BY kafka_offset) FROM idem.dead_letter
	WHERE state = 'dead'};

my $kafka = Idem::Kafka->new;
my $node = Idem::Cluster->start_new('main', preload => 0, conf => "listen_addresses = '127.0.0.1'\n");
my $service = Idem::Listeners->new($kafka, $node);

sub groups
{
	my ($said) = run_command([ library('python') . '/bin/python', '-c', <<~'END', $kafka->brokers ]);
		import sys
		from confluent_kafka.admin import AdminClient

		admin = AdminClient({'bootstrap.servers': sys.argv[1]})
		print(*sorted(group.group_id for group in admin.list_consumer_groups(request_timeout=120).result().valid))
		END
	return $said;
}

my @events = ('paid a', 'paid aborted', 'paid a', 'refunded a', 'cancelled b', 'paid unreadable', 'paid c',
	'refunded c', 'paid d');
$service->produce(@events);
$node->value(q{ALTER TABLE entry ADD CONSTRAINT bug CHECK (what <> 'paid c');
	INSERT INTO idem.paused (reason) VALUES ('restored copy')});

$service->start;
$service->wait_for_state('waiting_in_copy');
wait_until('the ordinary listener has all records, as usual',
	sub { return $node->value('SELECT count(*) FROM heard') == @events });
is(groups(), 'ordinary', 'in a copy, only the ordinary listener joins its group');

$node->value('SELECT idem_resume()');
is($service->entries_up_to('paid d'), 'paid a, refunded a, paid d',
	'each committed event reaches the method of its type once');
is(groups(), 'ordinary wallet', 'the methods share a group that is named like their inbox');
is($node->value($LETTERS), 'cancelled b, paid unreadable, paid c, refunded c',
	'another type, an unreadable record and a failure are dead letters, and the last one holds its key');

$node->value(q{ALTER TABLE entry DROP CONSTRAINT bug; SELECT inbox_requeue('wallet', 'paid c')});
is($service->entries_up_to('refunded c'), 'paid a, refunded a, paid d, paid c, refunded c',
	'requeued and held letters reach their methods without a schedule');
$service->wait_for_state('working');

$service->stop;
$node->stop;
done_testing();
