# idem-relay and the plain SQL install work together while their protocol is the same, and a mismatch shows at once.
# The relay refuses SQL below its floor, and the events there wait for the update.
#
# needs: kafka relay
# forms: plain

use strict;
use warnings FATAL => 'all';

use PostgreSQL::Test::Utils;
use Test::More;

use Idem::Cluster;
use Idem::Consumer;
use Idem::Events;
use Idem::Kafka;
use Idem::Relay;
use Idem::Release qw(plain_file);

my $kafka = Idem::Kafka->new;
$kafka->create_topic('t', 3);
my $node = Idem::Cluster->start_new('main', plain => 1, extension => 0, conf => "fsync = off\n");
local @ENV{qw(PGHOST PGPORT PGDATABASE)} = ($node->host, $node->port, 'postgres');
$node->value('CREATE ROLE relay LOGIN; CREATE ROLE watcher IN ROLE pg_monitor; ALTER DATABASE postgres OWNER TO idem_owner');

sub as_owner { my ($sql) = @_; return $node->safe_psql('postgres', "SET ROLE idem_owner;\n$sql") }

sub relay
{
	my @options = @_;

	return Idem::Relay->start([ @options, '--dbname', 'user=relay', '--brokers', $kafka->brokers ]);
}

# Without a wait, and although no event need be waiting.
sub mismatch_shows
{
	my ($relay, $sql, $when) = @_;
	my $hint = qr/idem-relay .* has protocol $relay, and idem \S+ in this database has protocol $sql\./;

	like($node->value('SET ROLE watcher; SELECT state, hint FROM idem.relay_status'), qr/^misconfigured\|.*$hint/, "$when: the status says so");
	like($node->try('SET ROLE watcher; SELECT idem_health()')->{error}, qr/ID007.*$hint/s, "$when: idem_health fails");
	return;
}

sub works
{
	my ($when) = @_;

	$node->emit('t', key => 'k', payload => 1);
	$node->wait_published;
	$node->wait_state('running');
	return is($node->try('SET ROLE watcher; SELECT idem_health()')->{error}, '', "$when: it publishes, and is healthy");
}

# ---- below the floor ----

# 0.3.0 has no protocol, and 0.15.0 has today's.
my $relay;
foreach my $old ('0.3.0', '0.15.0')
{
	my $topic = 'from-' . $old =~ tr/./-/r;

	if ($relay)
	{
		$relay->end('TERM');
		as_owner('SELECT idem.uninstall()');
	}
	$kafka->create_topic($topic, 1);
	as_owner(plain_file($old) . <<'END');
SELECT idem.grant_rights('relay', 'relay');
INSERT INTO idem.settings VALUES ('retention_at', to_char(now() + interval '12 h', 'HH24:00'));
END
	$node->emit($topic, key => 'k', payload => 1);
	foreach my $refused (relay(), relay('--check'))
	{
		is($refused->end, 1 << 8, "$old: the relay exits");
		like($refused->logged, qr/has idem \Q$old\E, which is too old.*Run the idem-plain\.sql/s,
			'and says what to run');
	}
	is_deeply([ read_topic($kafka, $topic) ], [], "$old: nothing is published");

	as_owner($node->plain_sql);
	$relay = relay();
	$node->wait_published;
	delivered_ok(compare($node, $kafka, $topic), "$old, after the update", rows => 1, published => 1);
	works("$old, after the update");
}

# ---- later releases ----

my ($version) = $node->plain_sql =~ /\A-- idem (\S+)/;
sub later_file
{
	my ($later, $protocol) = @_;

	return $node->plain_sql =~ s/\Q$version\E/$later/gr
	  =~ s/(FUNCTION idem\.relay_protocol\(\) RETURNS integer\n.*\n\tRETURN) \d+/$1 $protocol/r;
}

as_owner(later_file('98.0.0', 1));
works('a later version with the same protocol, under a running relay');
$relay->end('TERM');
$relay = relay();
works('and under a new one');

my $standby = relay();
$standby->wait_logged(qr/standing by/);
as_owner(later_file('99.0.0', 2));
mismatch_shows(1, 2, 'another protocol under a running relay');
foreach my $instance ($relay, $standby)
{
	is($instance->end, 1 << 8, 'an instance exits by itself');
	like($instance->logged, qr/the database has idem 99\.0\.0/, 'and says why');
}
mismatch_shows(1, 2, 'after both have exited');
$node->value('SELECT idem_pause()');
like($node->relay_status->{hint}, qr/has protocol 2/, 'a pause does not hide it');

# As if the last relay had matched, and this one came with a deploy.
$node->value(q{SELECT idem_resume(); UPDATE idem.relay_report SET report = report || '{"protocol": 2}'});
is($node->relay_status->{state}, 'not running', 'a relay that matched has stopped');
is(relay()->end, 1 << 8, 'one with another protocol does not start');
mismatch_shows(1, 2, 'a relay that was refused');

$node->stop;
done_testing;
