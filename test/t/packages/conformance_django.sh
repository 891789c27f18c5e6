# shellcheck shell=bash
# The cases of test/conformance, for the Python package on Django.
#
# needs: psycopg python
# forms: plain

conformance django
