# The Node.js that runs a program in TypeScript.  Platformatic's Kafka client needs a newer one than Debian's, which a
# part gets with the need "node22".

package Idem::Node;

use strict;
use warnings FATAL => 'all';

use Exporter qw(import);
use IPC::Run ();
use Test::More;

our @EXPORT_OK = qw(node22_bin node_for platformatic_or_skip NO_NODE22);

sub NO_NODE22 { return 'Platformatic needs Node.js 22.22, or micromamba to install it' }

# The folder of that Node.js, for PATH, or nothing if test/run could not install it.
sub node22_bin
{
	my $printed = '';

	IPC::Run::run([ 'bash', '-c', '. test/lib.sh && node22_bin' ], '>', \$printed) or return;
	chomp $printed;
	return $printed;
}

# The name of that client, for a list of clients.  Without its Node.js, this skips a test and returns nothing.
sub platformatic_or_skip
{
	return 'platformatic' if node22_bin();
	Test::More->builder->skip(NO_NODE22);
	return;
}

# The program that runs a script with this client.
sub node_for
{
	my ($client) = @_;

	return 'node' if $client ne 'platformatic';
	return (node22_bin() // die NO_NODE22) . '/node';
}

1;
