# shellcheck shell=bash
# A payment system under Patroni, while each of its parts is killed, frozen and cut off: see test/random/storm.
#
# needs: kafka psycopg patroni alone
# forms: extension:long plain:long

use_audit
if [ -n "${IDEM_PLAIN:-}" ]; then
	stage_managed "$WORK/managed"
	arguments=("$OUTPUT/storm" "$WORK/managed/build")
else
	shipped_build
	arguments=("$OUTPUT/storm")
fi
PATH=$STAGE_BIN:$PATH IDEM_KAFKA_JARS=$(kafka_folder) test/random/storm/run "${arguments[@]}"
tell_last_line
