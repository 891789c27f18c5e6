# shellcheck shell=bash
# The cases of test/conformance, for the Java package on JDBC.
#
# needs: psycopg java
# forms: extension

conformance jdbc --only "^(?!$RESTART_CASE)"
