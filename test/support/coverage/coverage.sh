# shellcheck shell=bash disable=SC2153 # the runner sets PART
# ./test/run --coverage [NAME...] reports what the tests reach.  It uses the functions of test/support/runner.
#
#	measured_parts			prints the parts that it runs if none is named
#	build_with_counters		makes the builds that the parts would make themselves
#	profile_server NAME		has the server in PGDATA count PL/pgSQL, if it is one for test/sql or the isolation specs

# CI's SQL tests and TAP files, but not those of the packages, nor those that build old releases.  The plain form runs
# C only in its relay.
measured_parts() {
	local part

	for part in $(parts_of test/t); do
		if needs_of "$part" | grep -xE 'python|typescript|java|java_package' >/dev/null; then continue; fi
		case $part in
			sql/regress:* | sql/large_inputs:* | sql/isolation:* | records/hash:extension) echo "$part" ;;
			upgrades/* | tooling/*) ;;
			*:plain) ! part_needs "$part" kafka || echo "$part" ;;
			*) [[ $(file_of "$part") != *.pl ]] || echo "$part" ;;
		esac
	done
}

build_with_counters() {
	local -x MAKEFLAGS="CC=$IDEM_ROOT/test/support/coverage/cc"

	mkdir -p "$WORK/coverage"
	(shipped_build && test_build && once relay build_relay && use_audit)
	# Some tests link these objects again.
	export PROFILE=-lgcov
}

profile_server() {
	local form=$1 name=${PART%%:*} bin=$OUTPUT/profiled

	[[ $name == sql/* && $form != reference ]] || return 0
	export COVERAGE_PROFILE=$WORK/coverage/$form-${name#sql/}.profile
	cat >>"$PGDATA/postgresql.conf" <<-CONF
		shared_preload_libraries = 'plpgsql, plpgsql_check'
		plpgsql_check.profiler = on
	CONF
	link_tree "$STAGE_BIN" "$bin"
	ln -sf "$IDEM_ROOT/test/support/coverage/psql" "$bin"
	export COVERAGE_PSQL=$STAGE_BIN/psql
	STAGE_BIN=$bin
	trap 'PGDATABASE=postgres "$STAGE_BIN/psql" --save; stop_server' EXIT
}
