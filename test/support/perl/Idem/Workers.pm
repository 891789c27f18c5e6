# The programs of test/bench/workers, each of which runs one package's work.
#
#	my %command = worker_commands();	by kind; each still needs PGPORT, and its arguments

package Idem::Workers;

use strict;
use warnings FATAL => 'all';

use Carp qw(croak);
use Exporter qw(import);
use PostgreSQL::Test::Utils;

use Idem::Shop qw(library);

our @EXPORT_OK = qw(worker_commands);

my $PROGRAMS = 'test/bench/workers';

sub worker_commands
{
	my $classes = PostgreSQL::Test::Utils::tempdir('workers');
	my $python = (library('python') // croak 'no Python libraries') . '/bin/python';
	my $class_path = join ':', $classes, $ENV{IDEM_JAVA_PACKAGE},
	  slurp_file((library('java') // croak 'no Java libraries') . '/class-path');
	my @start =
	  qw(setpriv --pdeathsig KILL env PGHOST=127.0.0.1 PGUSER=service PGDATABASE=postgres PYTHONPATH=clients/python);

	system_or_bail(qw(javac -J-XX:TieredStopAtLevel=1 -proc:none -d), $classes, '-cp', $class_path,
		"$PROGRAMS/CallWorker.java");
	return (
		python => [ @start, $python, "$PROGRAMS/worker.py" ],
		asyncio => [ @start, $python, "$PROGRAMS/worker_aio.py" ],
		typescript => [ @start, 'node', "$PROGRAMS/worker.cjs" ],
		java => [ @start, qw(java -XX:TieredStopAtLevel=1 -XX:+UseSerialGC -cp), $class_path, 'CallWorker' ]);
}

1;
