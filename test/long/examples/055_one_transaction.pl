# The order of README.md, which is one transaction, by the clients that docs/other-languages.md names,
# each a program of test/support/clients: here JDBC and node-postgres, the others with IDEM_LONG.
#
# needs: jdbc node python go
# forms: extension:long plain:long

use strict;
use warnings FATAL => 'all';

use IPC::Run ();
use PostgreSQL::Test::Utils;
use Test::More;

use Idem::Cluster;
use Idem::Shop;

# JDBC knows no Unix sockets.
my $node = Idem::Cluster->start_new('main', preload => 0, extension => 0, conf => "listen_addresses = '127.0.0.1'\n");
$node->value('CREATE DATABASE shop');
$node->set_up('shop', 'examples/shop.sql');

my $uuid = '[0-9a-f]{8}-[0-9a-f-]{27}';
my $folder = PostgreSQL::Test::Utils::tempdir('clients');

sub python
{
	my ($program) = @_;
	my $library = library('python') // die 'no Python libraries';

	return ("$library/bin/python", "test/support/clients/$program.py");
}

sub pgx
{
	my $library = library('go') // die 'no Go libraries';

	IPC::Run::run([ 'bash', '-c', '. test/lib.sh && go_in "$1" build -o "$2" "$IDEM_ROOT/test/support/clients/order_pgx.go"', 'bash', $library, "$folder/order_pgx" ])
	  or die 'could not build the client of pgx';
	return "$folder/order_pgx";
}

my @clients = ([ JDBC => 'java', '-cp', '/usr/share/java/postgresql.jar', 'test/support/clients/OrderJdbc.java',
	'jdbc:postgresql://127.0.0.1:' . $node->port . '/shop?user=shop_app' ],
	[ 'node-postgres' => "NODE_PATH=$ENV{IDEM_NODE}/node_modules", 'node', 'test/support/clients/order_node_postgres.js' ]);
push @clients, [ SQLAlchemy => python('order_sqlalchemy') ], [ Django => python('order_django') ], [ asyncpg => python('order_asyncpg') ], [ pgx => pgx() ]
  if $ENV{IDEM_LONG};
my $count = 0;
foreach (@clients)
{
	my ($client, @command) = @$_;
	my $key = $node->value('SELECT gen_random_uuid()');
	my @answers = map { [ run_command([ 'env', environment($node), @command, $key ]) ] } 1 .. 2;

	is($answers[0][1] . $answers[1][1], '', "$client: no error");
	like($answers[0][0], qr/^201 \{"order": "$uuid"\}$/, "$client: an order is placed");
	is($answers[1][0], $answers[0][0], "$client: the same again gets the same answer");
	orders($node, ++$count, "$client: one order, one event");
}

done_testing();
