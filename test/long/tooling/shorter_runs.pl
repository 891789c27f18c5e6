# CI's budget, which parts an area runs, and how one SQL file is named.

use strict;
use warnings FATAL => 'all';

use File::Path qw(make_path);
use PostgreSQL::Test::Utils;
use Test::More;

# The command that checks a table whose last row of CI has so many seconds.
sub check_with
{
	my ($seconds) = @_;
	my $tree = PostgreSQL::Test::Utils::tempdir();

	make_path("$tree/test/checks", "$tree/.ci");
	system_or_bail('cp', 'test/checks/check-parts', "$tree/test/checks");
	append_to_file("$tree/.ci/run", "./test/run rest \n./test/run ci-java \n");
	append_to_file("$tree/test/parts", "$_ sql\n")
	  foreach 'a quick 500', 'b rest ~8000', 'c long-relay 900', 'd named 900', 'e soak 900', "f ci-java $seconds";
	return ["$tree/test/checks/check-parts"];
}

command_like(check_with(1000), qr/CI has 9500 of/, "only CI's rows count towards its budget");
command_checks_all(check_with(1001), 1, [qr/9501 seconds, but its budget is 9500/], [], 'one more second is refused');

my ($inbox) = run_command([ 'bash', '-c', '. test/lib.sh && . test/support/runner/parts.sh && parts_of inbox' ]);
like($inbox, qr/^$_:inbox_conditions$/m, "an area runs its parts of $_") foreach qw(tap plain);
unlike($inbox, qr/^long:|001_publish/m, "but no long form, and no other area's part");
command_like([qw(test/run --list inbox)], qr/^long:consumers /m, 'its list has the long forms too');

my ($alone) = run_command([ 'bash', '-c', <<'END' ]);
. test/lib.sh && . test/support/runner/parts.sh
for part in $(parts_of long-examples); do ! runs_alone "$part" || echo "$part"; done
END
like($alone, qr/^long:066_examples$/m, 'a long form has the machine for itself');
unlike($alone, qr/^tap:/m, 'but no short form of its group');

# A SQL file has no row in test/parts.
foreach my $suite (qw(regress plain:regress))
{
	command_like([ qw(test/run --list), "$suite:cloudevents" ], qr{^$suite:cloudevents *\n +only test/sql/cloudevents}m,
		"$suite takes a file's name, and needs nothing for the TAP file of that name");
	command_fails_like([ qw(test/run --list), "$suite:001_publish" ], qr{there is no test/sql/001_publish\.sql},
		"$suite refuses an unknown name");
}
command_fails_like([qw(test/run --list plain:regress:alter)], qr/does not run on the plain SQL install/,
	'a file that only tests the extension is refused for the plain SQL install');

done_testing();
