# The examples' readers of CSV files and layouts: a file is read whole and rightly, or refused with the cause.
#
# needs: psycopg

use strict;
use warnings FATAL => 'all';

use PostgreSQL::Test::Utils;
use Test::More;

command_ok([ 'python3', '-B', 'test/support/programs/files.py' ], 'the file readers: cases, properties and a fuzz');

done_testing;
