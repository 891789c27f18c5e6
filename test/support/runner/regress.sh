# shellcheck shell=bash
# The suites regress and plain:regress.  Each runs all files of test/sql, or the one that its argument names.
# Source it from test/run, which has the builds and the servers.

suite_regress() {
	local name=$1 output options=()

	shipped_build
	output=$STAGE_BUILD
	if [ -n "$name" ]; then
		# Parts run side by side, so each has its own output folder.  PostgreSQL 15 looks for expected/ in there.
		output+=/regress-$name
		mkdir "$output"
		ln -s ../expected "$output"
		options=("REGRESS=$name" ISOLATION= "EXTRA_REGRESS_OPTS=--outputdir=$output")
	fi
	start_server "regress${name:+-$name}" 0
	if ! installcheck shipped "${options[@]}"; then
		tell_how_to_accept "$output/results"
		return 1
	fi
	regress_count files
	[ -z "$name" ] || [ "$(ls "$output/results")" = "$name.out" ]
}

tell_how_to_accept() {
	local result

	for result in "$1"/*.out; do
		if [ -e "$result" ] && ! cmp -s "$result" "expected/${result##*/}"; then
			printf 'If the new output is right, accept it with: cp %q expected/\n' "$result"
		fi
	done
}

plain_regress() {
	local name=${1:-} suffix=${1:+-$1}
	local results=$WORK/plain-regress-results$suffix

	mkdir "$results"
	(
		shipped_build
		start_server "plain-reference$suffix"
		PATH=$STAGE_BIN:$PATH test/support/plain/regress ${name:+"--only=$name"} record "$results"
	)
	start_plain_server "regress$suffix"
	# The files try template1, and give these roles to others.
	"$STAGE_BIN/psql" -Xq -U "$(id -un)" -d postgres -c 'ALTER DATABASE template1 OWNER TO idem_owner' \
		-c 'GRANT pg_monitor, pg_read_all_data, pg_write_all_data TO idem_owner WITH ADMIN OPTION'
	PATH=$STAGE_BIN:$PATH test/support/plain/regress ${name:+"--only=$name"} compare "$results" "$PLAIN_SQL"
	tail -n 1 "$LOG" >&3
	[ -z "$name" ] || [ "$(ls "$results")" = "$name" ]
}
