# shellcheck shell=bash
# The hash vectors, the SQL tests and both relays on arm64, under qemu-user.  It needs Debian on amd64.  Emulation can't
# show the effects of weak memory ordering, and this server has no JIT.
#
# needs: arm64 kafka psycopg slow
# forms: both

use_arm64
(
	start_server
	hash_program vectors
)
for test in sql/{regress,large_inputs,isolation}.sh outbox/001_publish.pl; do
	run_file "test/t/$test"
done
IDEM_PLAIN=1 run_file test/t/outbox/001_publish.pl
