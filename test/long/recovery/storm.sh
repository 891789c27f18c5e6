# shellcheck shell=bash
# A payment system under Patroni, while each of its parts is killed, frozen and cut off: see test/random/storm.
#
# needs: kafka psycopg patroni audit alone
# forms: extension:long plain:long

prepare_needs
if [ -n "${IDEM_PLAIN:-}" ]; then
	stage_managed "$WORK/managed"
	arguments=("$OUTPUT/storm" "$WORK/managed/build")
else
	shipped_build
	arguments=("$OUTPUT/storm")
fi
PATH=$STAGE_BIN:$PATH test/random/storm/run "${arguments[@]}"
tell_last_line
