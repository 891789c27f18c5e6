# Runs parts of the tests side by side, the longest first, and tells how it goes.
# Those that need the machine for themselves come before the others, unless IDEM_JOBS is set.
# Source it from test/run, which has the function run_part and the folders WORK and LOGS.
#
#	run_parts PART...	sets PASSED, FAILED and SKIPPED
#	end_parts			ends those that still run
#
# USUAL, of parts.sh, has what a part usually takes, in seconds; for one without a row it is a guess, with
# which it begins early.

# Most parts wait for more than half of their time.
JOBS=${IDEM_JOBS:-$(($(nproc) + 4))}
GUESS=60
# How often it tells what is running, in seconds: on a terminal in a line that is
# written over, in a log in lines of their own.
if [ -t 1 ]; then TICK=1; else TICK=30; fi

declare -A BEGUN=() TOOK=() GROUP=()
PASSED=0 FAILED=0 SKIPPED=0
FAILED_PARTS=()

# Prints parts, by what they usually take.
longest_first() {
	local part

	for part in "$@"; do
		printf '%s %s\n' "${USUAL[$part]}" "$part"
	done | sort -k1,1nr -k2 | cut -d ' ' -f 2
}

guess_times() {
	local part

	for part in "$@"; do
		USUAL[$part]=${USUAL[$part]:-$GUESS}
	done
}

# Begins a part.  It has a process group, so that all of it can be ended, and tells of its
# end through the pipe.  (Called in a condition, bash would ignore "set -e" in all of it.)
begin() {
	local part=$1

	BEGUN[$part]=$SECONDS
	set -m
	(
		set +em
		(
			set -e
			run_part "$part"
		) >"$LOGS/$part.log" 2>&1 3>"$LOGS/$part.counted" 8>&- </dev/null
		echo "$part $?." >&8
	) &
	set +m
	GROUP[$part]=$!
}

# Tells of a part that has ended, with the end of its log when it failed.  One that could not run has counted
# "SKIPPED: why", and fails in CI.
ended() {
	local part=$1 status=$2 counted mark="${GREEN}ok$RESET    "

	TOOK[$part]=$((SECONDS - BEGUN[$part]))
	unset "GROUP[$part]"
	counted=$(tail -n 1 "$LOGS/$part.counted")
	if [[ $status -ne 0 || ($counted == SKIPPED* && -n ${CI:-}) ]]; then
		status=1 mark="${RED}FAILED$RESET"
		FAILED=$((FAILED + 1))
	elif [[ $counted == SKIPPED* ]]; then
		mark="${YELLOW}skip$RESET  "
		SKIPPED=$((SKIPPED + 1))
	else
		PASSED=$((PASSED + 1))
	fi
	[ ! -t 1 ] || printf '\r\e[K'
	printf '%3d:%02d  %s %-22s %4d s  %s\n' $((SECONDS / 60)) $((SECONDS % 60)) "$mark" "$part" "${TOOK[$part]}" "$counted"
	[ "$status" -ne 0 ] || return 0
	FAILED_PARTS+=("$part")
	show_log "$part"
}

show_log() {
	local part=$1

	tail -n 80 "$LOGS/$part.log" | cut -c 1-300 | sed 's/^/    /'
	printf '    (all of it: %s)\n' "$LOGS/$part.log"
}

# Sets LEFT to the seconds that are left, by the pace so far, but no less than what the
# running parts still need.
reckon() {
	local part elapsed all=0 past=0

	LEFT=0
	for part in "${!BEGUN[@]}"; do
		elapsed=$((SECONDS - BEGUN[$part]))
		if [ -n "${TOOK[$part]:-}" ] || [ "$elapsed" -ge "${USUAL[$part]}" ]; then
			elapsed=${USUAL[$part]}
		elif [ $((USUAL[$part] - elapsed)) -gt "$LEFT" ]; then
			LEFT=$((USUAL[$part] - elapsed))
		fi
		past=$((past + elapsed))
	done
	for part in "$@"; do
		all=$((all + USUAL[$part]))
	done
	if [ $((past * 10)) -le "$all" ]; then
		elapsed=$(((all - past) / ${#GROUP[@]}))
	else
		elapsed=$((SECONDS * (all - past) / past))
	fi
	[ "$elapsed" -lt "$LEFT" ] || LEFT=$elapsed
}

# Tells what is running, and how long all of it will still take.
tell() {
	local part line=''

	reckon "$@"
	for part in "${!GROUP[@]}"; do
		line+=", $part ($((SECONDS - BEGUN[$part])) s)"
	done
	line=$(printf '%3d:%02d  %d min left; %d to come, running: %s' $((SECONDS / 60)) $((SECONDS % 60)) \
		$(((LEFT + 59) / 60)) $(($# - ${#BEGUN[@]})) "${line#, }")
	if [ -t 1 ]; then
		printf '\r\e[K%s%s%s' "$DIM" "${line:0:${COLUMNS:-80}-1}" "$RESET"
	else
		printf '%s\n' "$line"
	fi
}

# Waits until there is room for another part, or until none runs any more.
await() {
	local most=$1 piece line=''
	shift

	while [ ${#GROUP[@]} -gt "$most" ]; do
		# A read that times out may have taken a part of the line, so a line ends with a full stop.
		piece=''
		IFS= read -r -t "$TICK" piece <&8 || tell "$@"
		line+=$piece
		if [[ $line =~ ^(.+)\ ([0-9]+)\.$ ]]; then
			line=''
			ended "${BASH_REMATCH[1]}" "${BASH_REMATCH[2]}"
		fi
	done
}

run_parts() {
	local part alone=() together=()

	guess_times "$@"
	for part in $(longest_first "$@"); do
		if [ -z "${IDEM_JOBS:-}" ] && runs_alone "$part"; then alone+=("$part"); else together+=("$part"); fi
	done
	mkfifo "$WORK/ended"
	exec 8<>"$WORK/ended"
	SECONDS=0
	for part in "${alone[@]}" "${together[@]}"; do
		await $((JOBS - 1)) "$@"
		if [ -e "$WORK/no-build" ]; then
			note 'the build has failed: nothing else is begun'
			break
		fi
		begin "$part"
		if [[ " ${alone[*]} " == *" $part "* ]]; then
			await 0 "$@"
		fi
	done
	await 0 "$@"
	if [ $# -gt 1 ]; then
		tell_longest
		repeat_failures
	fi
}

# A terminal or a CI service may keep only the end of a long run's output.
repeat_failures() {
	local part

	for part in "${FAILED_PARTS[@]}"; do
		printf '%s %s  %s\n' "${RED}FAILED$RESET" "$part" "$(tail -n 1 "$LOGS/$part.counted")"
		show_log "$part"
	done
}

tell_longest() {
	local part

	echo 'longest:'
	for part in "${!TOOK[@]}"; do
		printf '%4d s  %s\n' "${TOOK[$part]}" "$part"
	done | sort -nr | sed -n 1,10p
}

end_parts() {
	local pid waits=()

	[ ${#GROUP[@]} -gt 0 ] || return 0
	kill -TERM -- "${GROUP[@]/#/-}" 2>/dev/null || true
	for pid in "${GROUP[@]}"; do
		timeout 1 tail --pid="$pid" -f /dev/null &
		waits+=($!)
	done
	wait "${waits[@]}" || true
	kill -KILL -- "${GROUP[@]/#/-}" 2>/dev/null || true
}
