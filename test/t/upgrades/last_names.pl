# The packages have the public names and parameters of the last release.  See test/releases/README.md.
#
# needs: python typescript java_package

use strict;
use warnings FATAL => 'all';

use Test::More;

use Idem::LastRelease qw(keeps_ok);

my @python = (qw(env PYTHONPATH=clients/python PYTHONDONTWRITEBYTECODE=1), "$ENV{IDEM_PYTHON_LIBRARIES}/bin/python");

keeps_ok('python', 'Python', @python, 'test/releases/python-names');
keeps_ok('java', 'Java', 'test/releases/java-names', $ENV{IDEM_JAVA_PACKAGE});
keeps_ok('typescript', 'TypeScript', 'node', 'test/releases/typescript-names.cjs', $ENV{IDEM_NODE_PACKAGE});

done_testing;
