# shellcheck shell=bash
# The last release's Python package passes that release's conformance cases on today's SQL, as in a rolling deployment.
#
# needs: psycopg python
# forms: extension
# release: plain

source=$(last_release_source) || skip 'the git history lacks the last release'
IDEM_PACKAGES=$source conformance psycopg
