# shellcheck shell=bash
# examples/demo --story runs, and its ledger is right.  In the plain form it also uses a real Kafka.
#
# needs: kafka psycopg
# forms: extension plain

if [ -n "${IDEM_PLAIN:-}" ]; then
	examples/demo --managed --story --kafka
else
	shipped_build
	IDEM_BUILT=$STAGE_BUILD examples/demo --story
fi
tell 'the ledger is right'
