# shellcheck shell=bash
# examples/demo runs, and its ledger is right.  In the plain form it is the demo for managed servers.
#
# needs: psycopg system_server slow
# forms: extension plain

if [ -n "${IDEM_PLAIN:-}" ]; then
	examples/demo --managed
else
	shipped_build
	IDEM_BUILT=$STAGE_BUILD examples/demo
fi
tell 'the ledger is right'
