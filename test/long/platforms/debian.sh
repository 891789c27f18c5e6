# shellcheck shell=bash
# The quick tests on Debian 13 and testing, with their servers and compilers, and the Debian packages.
#
# needs: root

exec test/platforms/majors debian
