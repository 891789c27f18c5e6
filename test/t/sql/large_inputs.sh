# shellcheck shell=bash
# The files test/sql/large_*.sql, whose inputs are too large for the short run.
#
# forms: extension plain
# release: plain:long

# shellcheck disable=SC2046 # a list of names
run_sql $(basename -s .sql test/sql/large_*.sql)
