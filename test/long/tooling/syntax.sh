# shellcheck shell=bash
# Each file in bash, Perl or Python parses, also those that are exempt from lint.
#
# needs: psycopg

test/checks/check-syntax
tell_last_line
