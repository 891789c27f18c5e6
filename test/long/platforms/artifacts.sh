# shellcheck shell=bash
# "make release", and its artifacts in a bare Debian, through Kafka.
#
# needs: root

exec test/platforms/release
