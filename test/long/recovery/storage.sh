# shellcheck shell=bash
# Payments in both forms through power cuts, a full data disk and a full WAL disk.
#
# needs: root

exec test/random/storm/storage
