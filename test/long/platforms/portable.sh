# shellcheck shell=bash
# The demo and the tutorial without dpkg, on conda-forge's packages with BusyBox's tools.
#
# needs: root

exec test/platforms/portable
