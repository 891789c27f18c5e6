# shellcheck shell=bash
# Each source file includes only what its layer may, and no test sleeps.

test/checks/check-includes
tell_last_line
