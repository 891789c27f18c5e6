# shellcheck shell=bash
# The quick tests on conda-forge's PostgreSQL 16, which no Debian has.
#
# needs: root

exec test/platforms/majors 16
