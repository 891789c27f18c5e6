# shellcheck shell=bash
# The cases of test/conformance, for the Java package on JPA, with annotated listeners as its inboxes.
#
# needs: psycopg java
# forms: plain

conformance jpa-listener --only "^(?!$RESTART_CASE)"
