# A process with KafkaJS under inbox.consume exits on SIGTERM after its group's coordinator has restarted.  By then, the
# group is connected to a broker that KafkaJS has dropped from its pool.
#
# needs: kafka typescript
# forms: extension

use strict;
use warnings FATAL => 'all';

use IPC::Run ();
use PostgreSQL::Test::Utils;
use Test::More;

use Idem::Cluster;
use Idem::Kafka;
use Idem::Wait;

# With a long session, a busy machine causes no election.
my $kafka = Idem::Kafka->new(nodes => 3, conf => "min.insync.replicas=1\nbroker.session.timeout.ms=20000\n");
my $node = Idem::Cluster->start_new('main', preload => 0);
my $log = "$PostgreSQL::Test::Utils::log_path/coordinator_restart_member.log";

$node->value('CREATE TABLE effect (payload text)');
$node->value(q{CREATE PROCEDURE apply_event(inbox text, payload text) LANGUAGE sql AS 'INSERT INTO effect VALUES (payload)'});
$kafka->create_topic('events', 1);

# The member sees the broker go, but sends no heartbeat to it meanwhile, which would get the client replaced.
local @ENV{qw(PGHOST PGPORT PGDATABASE PGUSER)} = ($node->host, $node->port, 'postgres', $node->value('SELECT current_user'));
my $member = IPC::Run::start(
	[ qw(setpriv --pdeathsig KILL node test/random/consumer-storm/members/member.cjs kafkajs), $kafka->brokers, 1,
		'{"metadataMaxAge": 500, "heartbeatInterval": 600000, "sessionTimeout": 1800000}' ],
	'<', '/dev/null', '>&', $log);
wait_until('the member has joined', sub { return slurp_file($log) =~ /has joined the group/ });

my $coordinator = $kafka->leader('__consumer_offsets', 0);
$kafka->reassign('__consumer_offsets', 0, $coordinator);
$kafka->reassign('events', 0, $coordinator % 3 + 1);
$kafka->stop($coordinator);
$kafka->start($coordinator);

IPC::Run::run([ qw(kcat -P -t events -H ce_id=event -b), $kafka->brokers ], '<', \"after the restart\n") or die "kcat failed: $?";
wait_until('the event is applied', sub { return $node->value('SELECT count(*) FROM effect') });

$member->signal('TERM');
wait_until('the member has exited', sub { return !$member->pumpable });
ok($member->finish, 'its exit status is 0');
is($node->value('SELECT payload FROM effect'), 'after the restart', 'the event has one effect');

$node->stop;
done_testing();
