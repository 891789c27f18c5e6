# shellcheck shell=bash
# The model of a record and its call holds, and fails with each planted fault: see test/random/model.
#
# needs: spin

test/random/model/calls
tell_last_line
