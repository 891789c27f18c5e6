# shellcheck shell=bash
# The one case of test/conformance for which the Java package needs the machine for itself.
#
# needs: psycopg java alone
# forms: both

conformance jdbc-boot3 --only "^$RESTART_CASE"
IDEM_PLAIN=1 conformance jpa-boot4 --only "^$RESTART_CASE"
