# shellcheck shell=bash
# The cases of test/conformance, for the Java package on JPA.
#
# needs: psycopg java
# forms: plain

conformance jpa-boot4 --only "^(?!$RESTART_CASE)"
