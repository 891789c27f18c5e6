# Transactions that schedule one key wait for each other, and none fails because the one before it has rolled back.
#
# forms: extension plain

use strict;
use warnings FATAL => 'all';

use PostgreSQL::Test::Utils;
use Test::More;

use Idem::Cluster;

my $node = Idem::Cluster->start_new('main', preload => 0);

# The order in which a transaction releases its locks depends on their hashes, so there are many keys.
my $script = PostgreSQL::Test::Utils::tempdir() . '/schedule.sql';
append_to_file($script, <<'END');
BEGIN;
SELECT 1 / count(*) FROM idem_schedule('p', (SELECT nextval('tries') / 20), 'sms');
ROLLBACK;
END
$node->value('CREATE SEQUENCE tries');

command_like(
	[ 'pgbench', '--no-vacuum', '--client', 4, '--transactions', 500, '--file', $script, $node->connstr('postgres') ],
	qr{actually processed: 2000/2000},
	'each transaction gets the key');
is($node->value('SELECT count(*) FROM idem.idempotency'), 0, 'and none leaves a record');

$node->stop;
done_testing;
