# shellcheck shell=bash
# The SQL tests, publishing and a crash, on a server that is built with assertions from Debian's source package.
#
# needs: assertions kafka slow
# forms: extension

use_other_server assertions "$(assertions_server)/bin/pg_config"
[[ $("$PG_CONFIG" --configure) == *--enable-cassert* ]]
for test in sql/{regress.sh,large_inputs.sh,isolation.sh,write_path.pl} outbox/001_publish.pl relay/003_crash.pl; do
	run_file "test/t/$test"
done
