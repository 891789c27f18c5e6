# shellcheck shell=bash
# The cases of test/conformance, for the Python package on psycopg.
#
# needs: psycopg python
# forms: extension

conformance psycopg
