# shellcheck shell=bash
# Each invariant of the two simulators catches a deliberate fault.

for simulator in records relay; do
	SIM_BUILD=$OUTPUT/$simulator test/random/sim/faults "$simulator"
	tell "$(grep 'invariants shown' "$LOG" | tail -n 1)"
done
