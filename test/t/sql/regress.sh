# shellcheck shell=bash
# The files of test/sql, on the shipped build and a stock server.  In the plain SQL install, each statement must give
# the rows and the SQLSTATE that it gives in the extension.
#
# forms: extension plain
# release: plain:long

if [[ $PART == *.sql:* ]]; then
	run_sql "$(basename "${PART%%:*}" .sql)"
else
	# shellcheck disable=SC2046 # a list of names
	run_sql $(basename -s .sql test/sql/*.sql | grep -v '^large_')
fi
