# shellcheck shell=bash
# The cases of test/conformance, for the Python package on SQLAlchemy.
#
# needs: psycopg python
# forms: extension

conformance sqlalchemy-psycopg
