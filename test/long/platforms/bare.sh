# shellcheck shell=bash
# The README's commands, and the installs of CI's tests, in a minimal Debian 12 and 13 with an empty cache.
#
# needs: root

exec test/bare
