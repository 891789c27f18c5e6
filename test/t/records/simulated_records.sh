# shellcheck shell=bash
# The rules of records under a simulator, with the very objects that the shipped library holds.
#
# forms: extension

shipped_build
SIM_BUILD=$OUTPUT/build SIM_RULES=$STAGE_BUILD test/random/sim/run records --steps "$(long_or 3000000000 40000000)"
tell "$(grep steps "$LOG" | tail -n 1)"
