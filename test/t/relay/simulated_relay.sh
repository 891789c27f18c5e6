# shellcheck shell=bash
# The rules of the relay under a simulator, with the very objects that the shipped library holds: its pace, the stored
# seeds, and new episodes.
#
# forms: extension

shipped_build
export SIM_BUILD=$OUTPUT/build SIM_RULES=$STAGE_BUILD
test/random/sim/run pace
# Each of these episodes has shown a deliberate fault, some only after millions of steps.
while read -r _ seed; do
	test/random/sim/run relay --seed "$seed" --steps 1
done < <(sort -u -k2 test/random/sim/relay/seeds)
test/random/sim/run relay --steps "$(long_or 1000000000 4000000)"
tell "$(grep steps "$LOG" | tail -n 1)"
