# shellcheck shell=bash
# Runs the tests of test/sql, test/isolation and test/random/hash, in the part's form.
#
#	run_sql NAME...				those files of test/sql
#	installcheck ARGUMENT...	"make installcheck" in the build that was chosen last
#	hash_program PROGRAM...		a program of test/random/hash, on the server of start_server

run_sql() {
	if [ -n "${IDEM_PLAIN:-}" ]; then
		compare_with_extension "$@"
		return
	fi
	PREPARED_TRANSACTIONS=0 start_server
	if ! installcheck "REGRESS=$*" ISOLATION=; then
		tell_how_to_accept
		return 1
	fi
	count_passed files
}

# Parts run side by side, so each has its own output folder.  PostgreSQL 15 looks for expected/ in there.
installcheck() {
	local options=(PG_CONFIG="$PG_CONFIG" bindir="$STAGE_BIN" EXTRA_REGRESS_OPTS=--outputdir="$OUTPUT")

	ln -sfn "$STAGE_BUILD/expected" "$OUTPUT/expected"
	if ! make -C "$STAGE_BUILD" "${options[@]}" "$@" installcheck; then
		find "$OUTPUT" "$STAGE_BUILD" -name regression.diffs -exec tail -n 60 {} +
		return 1
	fi
}

tell_how_to_accept() {
	local result

	for result in "$OUTPUT"/results/*.out; do
		if [ -e "$result" ] && ! cmp -s "$result" "expected/${result##*/}"; then
			printf 'If the new output is right, accept it with: cp %q expected/\n' "$result"
		fi
	done
}

# count_passed WHAT	tells what pg_regress has counted
count_passed() {
	local count

	count=$(sed -n 's/^\(# \)\{0,1\} *All \([0-9]*\) tests\{0,1\} passed.*/\2/p' "$LOG" | tail -n 1)
	[ "${count:-0}" -gt 0 ] || die 'no test was run'
	tell "$count $1"
}

compare_with_extension() {
	local results

	results=$(mktemp -d)
	(
		shipped_build
		start_cluster reference
		PATH=$STAGE_BIN:$PATH test/support/plain/regress record "$results" "$@"
	)
	start_server
	# The files try template1, and give these roles to others.
	"$STAGE_BIN/psql" -Xq -U "$(id -un)" -d postgres -c 'ALTER DATABASE template1 OWNER TO idem_owner' \
		-c 'GRANT pg_monitor, pg_read_all_data, pg_write_all_data TO idem_owner WITH ADMIN OPTION'
	PATH=$STAGE_BIN:$PATH test/support/plain/regress compare "$results" "$PLAIN_SQL" "$@"
	tell_last_line
}

hash_program() {
	python3 "test/random/hash/$1" "host=$PGHOST port=$PGPORT dbname=postgres" "${@:2}"
	tell_last_line
}
