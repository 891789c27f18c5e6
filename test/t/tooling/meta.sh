# shellcheck shell=bash
# The versions agree, the manual's links and listings work, and each UPDATE and DELETE has a WHERE.

test/checks/check-where
test/checks/check-meta
tell_last_line
test/checks/check-docs
tell_last_line
