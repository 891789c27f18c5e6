# Behind pgpool-II, idem-relay reads from the primary, even if pgpool would send every read to a standby that lags.
#
# needs: kafka relay pgpool2
# forms: plain

use strict;
use warnings FATAL => 'all';

use PostgreSQL::Test::Utils;
use Test::More;

use Idem::Cluster;
use Idem::Events;
use Idem::Kafka;
use Idem::Pgpool;
use Idem::Relay;

my $kafka = Idem::Kafka->new;
$kafka->create_topic('t', 1);
my $primary = Idem::Cluster->start_new('primary', plain => 1, conf => "fsync = off\nwal_level = replica\nmax_wal_senders = 4\n");
$primary->value(q{CREATE ROLE relay LOGIN; SELECT idem.grant_rights('relay', 'relay')});
$primary->value(q{SELECT setval('idem.last_sweep', last_value - 86400) FROM idem.last_sweep});
$primary->backup('b');
my $standby = Idem::Cluster->new('standby');
$standby->init_from_backup($primary, 'b', has_streaming => 1);
$standby->append_conf('postgresql.conf', "log_statement = all\nlog_line_prefix = '%u: '");
$standby->start;
$standby->value('SELECT pg_wal_replay_pause()');

my $pgpool = Idem::Pgpool->start([ $primary, $standby ], <<'END');
num_init_children = 6
backend_weight0 = 0
backend_weight1 = 1
load_balance_mode = on
statement_level_load_balance = on
disable_load_balance_on_write = off
END
my $port = $pgpool->port;
my $through_pgpool = "host=127.0.0.1 port=$port dbname=postgres";
is((run_command([ 'psql', '-XAtc', 'SHOW transaction_read_only', $through_pgpool ]))[0], 'on', 'pgpool sends a read to the standby');

my $relay = Idem::Relay->start([ '--dbname', "$through_pgpool user=relay", '--brokers', $kafka->brokers ]);
$relay->wait_logged(qr/the daily sweep has (?:finished|failed)|WARNING|FATAL/);
unlike($relay->logged, qr/WARNING|FATAL/, 'the relay starts and sweeps without a warning');
$primary->emit('t', key => 'k', payload => $_) foreach 1 .. 80;
$primary->wait_published;
delivered_ok(compare($primary, $kafka, 't'), 'it publishes each event, in order', rows => 80, published => 80);
is($relay->end('TERM'), 0, 'and ends in order');

# pgpool begins and ends each transaction on all servers, sends SET and LOCK to all, and looks up functions in their catalogs.
my @reads = grep { !/LOCK TABLE/ && /idem\.|pg_stat_get_activity|transaction_read_only/ } slurp_file($standby->logfile) =~ /^relay: LOG:  (.*)/mg;
is_deeply(\@reads, [], 'the standby has run none of its queries');

$pgpool->stop;
$standby->stop;
$primary->stop;
done_testing;
