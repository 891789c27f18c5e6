# shellcheck shell=bash disable=SC2034 # TIME_FACTOR is for test/run
# ./test/run coverage [NAME...] reports what the tests reach.  Source it from test/run, whose functions it uses.
#
#	measured_parts			prints the parts that it runs if none is named
#	begin_coverage			makes the builds that the parts would make themselves, with counters
#	profile_server NAME		has the server in PGDATA count PL/pgSQL, if it is one for test/sql or the isolation specs

# CI's SQL tests and TAP files, but not those of the packages, nor the slow ones that build old releases.  The plain
# form runs C only in its relay.
measured_parts() {
	local part

	for part in $(parts_of all); do
		if [[ " ${NEEDS[$part]} " =~ \ (python|typescript|java|java_package)\  ]]; then continue; fi
		if [[ ${AREA[$part]} == upgrades && ${USUAL[$part]} -ge 60 ]]; then continue; fi
		case $part in
			regress | isolation | plain:regress | plain:isolation | hash | tap:*) echo "$part" ;;
			plain:*) [[ ${NEEDS[$part]} != *kafka* ]] || echo "$part" ;;
		esac
	done
}

begin_coverage() {
	local -x MAKEFLAGS="CC=$IDEM_ROOT/test/support/coverage/cc"

	mkdir "$WORK/coverage"
	note 'building with counters, which takes a minute or two'
	if ! (shipped_build && test_build && once relay build_relay && use_audit) >"$LOGS/coverage.log" 2>&1; then
		show_log coverage
		die 'the build has failed'
	fi
	# Some tests link these objects again.
	export PROFILE=-lgcov
	TIME_FACTOR=4
}

profile_server() {
	local bin=$WORK/profiled-$1

	case $1 in
		regress | isolation) export COVERAGE_PROFILE=$WORK/coverage/extension-$1.profile ;;
		plain-regress | plain-isolation) export COVERAGE_PROFILE=$WORK/coverage/$1.profile ;;
		*) return 0 ;;
	esac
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
