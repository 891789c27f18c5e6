# shellcheck shell=bash
# The cases of test/conformance, for the TypeScript package on node-postgres.
#
# needs: psycopg typescript
# forms: extension

conformance node-pg
