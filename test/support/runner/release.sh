# shellcheck shell=bash
# A release's checks: every part of test/t and test/long.  Source it from test/run.
#
#	check_release [STEP...]		runs what has not yet passed on this commit, in those steps or in all
#
# The steps are:
#	newest		the tests of test/t on CI's server, also in the forms that CI leaves out
#	system		the same on the system's server, and the long ones
#	platforms	the parts that need root, for other systems and file systems

# The long run of a test in test/t takes the place of its usual one on the same server.
parts_of_step() {
	local step=$1 part all

	# shellcheck disable=SC2046 # a list of names
	all=$(release_parts $(files_of test/t) $(files_of test/long))
	for part in $all; do
		if part_needs "$part" by_name; then
			continue
		elif part_needs "$part" root; then
			[ "$step" != platforms ] || echo "$part"
		elif [ "$step" = newest ]; then
			! runs_on_conda "$part" || echo "$part"
		elif [ "$step" = system ]; then
			if ! is_like_ci "$part" || ! grep -qxF "$part:long" <<<"$all"; then echo "$part"; fi
		fi
	done
}

# remaining STEP FOLDER
remaining() { parts_of_step "$1" | awk 'FILENAME != "-" { passed[$0]; next } !($0 in passed)' "$2/$1" -; }

check_commit() {
	[[ $(git rev-parse HEAD) == "$COMMIT" && -z $(git status --porcelain) ]] ||
		die "a release's checks are for one commit, but the tree differs from $COMMIT"
}

# A failure does not keep later parts from running, but an interruption does.
attempt() {
	local status=0

	check_commit
	forward_signals env "$@" || status=$?
	[ "$status" -ne 130 ] || exit 130
}

run_step() {
	local step=$1 folder=$2 parts part
	local -x IDEM_PASSED=$folder/$step

	mapfile -t parts < <(remaining "$step" "$folder")
	printf '\n%s%s: %d parts to run%s\n' "$BOLD" "$step" ${#parts[@]} "$RESET"
	[ ${#parts[@]} -gt 0 ] || return 0
	case $step in
		newest) attempt "IDEM_POSTGRESQL=$CI_POSTGRESQL" test/run "${parts[@]}" ;;
		system) attempt IDEM_POSTGRESQL=system test/run "${parts[@]}" ;;
		platforms) for part in "${parts[@]}"; do attempt test/run "$part"; done ;;
	esac
}

check_release() {
	local all=(newest system platforms) folder step left

	[ $# -gt 0 ] || set -- "${all[@]}"
	for step in "$@"; do
		[[ " ${all[*]} " == *" $step "* ]] || die "a release has no step $step, but: ${all[*]}"
	done
	[ "$(id -u)" -eq 0 ] || die "a release's checks need root, since they make other systems"
	command -v micromamba >/dev/null || die "a release's checks need micromamba, for conda-forge's servers"
	COMMIT=$(git rev-parse HEAD)
	check_commit

	provide
	folder=$(cache_folder "release-$COMMIT" none)
	mkdir -p "$folder"
	(cd "$folder" && touch "${all[@]}" && chown postgres "${all[@]}")
	note "the parts that have passed on this commit are listed in $folder"
	for step in "$@"; do
		run_step "$step" "$folder"
	done

	left=$(for step in "$@"; do remaining "$step" "$folder" | sed "s/^/$step: /"; done)
	[ -z "$left" ] || die "these have failed or were skipped, and the same command tries them again:"$'\n'"$left"
	echo "all parts of these steps have passed on $COMMIT: $*"
}
