# Held letters against the model in test/random/model: seeded histories in which events fail, are held, requeued, discarded and
# resent, over several keys, topics and connections.
#
# needs: psycopg
# forms: extension plain

use strict;
use warnings FATAL => 'all';

use IPC::Run ();
use Test::More;

use Idem::Cluster;

my $node = Idem::Cluster->start_new('main', preload => 0, conf => "fsync = off\n");
my $connstr = $node->connstr('postgres') . ($ENV{IDEM_PLAIN} ? ' user=idem_owner' : '');
my $said;

if (ok(IPC::Run::run([ 'test/random/model/letters', $connstr, '--seed', $ENV{IDEM_SEED} // 1 ], '>&', \$said), 'nothing differs from the model'))
{
	like($said, qr/\b[1-9]\d* $_\b/, "some letters were $_") foreach qw(failed held requeued discarded resent taken);
}
else
{
	diag $said;
}

$node->stop;
done_testing();
