# shellcheck shell=bash
# The quick tests, and REPACK, on Debian experimental's PostgreSQL 19.
#
# needs: root

exec test/platforms/majors 19
