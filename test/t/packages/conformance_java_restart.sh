# shellcheck shell=bash
# The one case of test/conformance for which the Java package needs the machine for itself.
#
# needs: psycopg java alone
# forms: both

conformance jdbc --only "^$RESTART_CASE"
IDEM_PLAIN=1 conformance jpa --only "^$RESTART_CASE"
