# shellcheck shell=bash
# Runs files of TAP tests.
#
#	run_tap FILE		on the test build, or in the plain form on a server without idem
#	run_tap_on FILE		on the build that was chosen last

run_tap() {
	if [ -n "${IDEM_PLAIN:-}" ]; then
		plain_build >&2
	elif has_server "$PART"; then
		test_build >&2
	fi
	run_tap_on "$1"
}

run_tap_on() {
	local file=$1 folder status=0

	prepare_needs >&2
	folder=$(mktemp -d "$SCRATCH/tap.XXXXXX")/tmp_check
	mkdir "$folder"
	ln -s "$OUTPUT" "$folder/log"
	# TESTDIR is for PostgreSQL 15, the next two for later ones.
	PATH=${STAGE_BIN:+$STAGE_BIN:}$PATH TESTDIR=${folder%/*} TESTDATADIR=$folder TESTLOGDIR=$folder/log \
		PG_TEST_PORT_DIR=$SCRATCH/ports PG_REGRESS=$(server_tests)/regress/pg_regress PGCTLTIMEOUT=600 \
		IDEM_BUILT=${STAGE_BUILD:-} perl -I "$PERL_MODULES" -I test/support/perl "$file" >"$folder/tap" ||
		status=$?
	cat "$folder/tap"
	# A release must know at once whether this file has passed, and a wrong plan may leave its status at 0.
	if [ "$status" -ne 0 ] || ! prove --norc --QUIET --exec cat "$folder/tap" >&2; then
		show_tap_logs "$(basename "$file" .pl)" >&2
		return 1
	fi
}

# Builds what the part's header asks for, and names it in the environment.
prepare_needs() {
	local word

	for word in $(needs_of "$PART"); do
		case $word in
			audit) use_audit ;;
			java_package) use_java_package ;;
			kafka)
				IDEM_KAFKA_JARS=$(kafka_folder) IDEM_KAFKA_PREPARED=$(kafka_prepared)
				export IDEM_KAFKA_JARS IDEM_KAFKA_PREPARED
				[ -z "${IDEM_PLAIN:-}" ] || once relay build_relay
				;;
			relay) once relay build_relay ;;
			typescript) use_node_package ;;
		esac
	done
	IDEM_NODE=$(libraries_folder node) IDEM_KUBERNETES=$(libraries_folder kubernetes)
	IDEM_PYTHON_LIBRARIES=$(libraries_folder python)
	export IDEM_NODE IDEM_KUBERNETES IDEM_PYTHON_LIBRARIES IDEM_RELAY=$WORK/relay/bgworker/standalone/build/idem-relay
	if [ -n "${IDEM_OLD_PG_CONFIG:-}" ]; then
		once "old${IDEM_PLAIN:+-plain}" stage_old_server
		IDEM_OLD_SERVER=$WORK/old${IDEM_PLAIN:+-plain}$(dirname "$("$IDEM_OLD_PG_CONFIG" --bindir)")
		export IDEM_OLD_SERVER
	fi
}

# An older major version of PostgreSQL, which a test upgrades from.
stage_old_server() {
	if [ -n "${IDEM_PLAIN:-}" ]; then
		PG_CONFIG=$IDEM_OLD_PG_CONFIG stage_server "$WORK/old-plain"
	else
		PG_CONFIG=$IDEM_OLD_PG_CONFIG stage "$WORK/old" COPT=-O0
	fi
}

# The report shows only the end of all this, so the test's own output comes last.
show_tap_logs() {
	local name=$1

	echo "--- the end of its servers' logs"
	find "$OUTPUT" -name "${name}_*.log" ! -name '*_kafka_[0-9]*' -exec tail -v -n 10 {} +
	echo '--- the last errors of its servers'
	find "$OUTPUT" -name "${name}_*.log" -exec sed -En '/\] (ERROR|FATAL|PANIC): /p' {} + | tail -n 5
	echo "--- the end of the test's own log, without the assertions that passed"
	find "$OUTPUT" -name "regress_log_$name" -exec sed -E \
		'/^\[[^ ]*\([0-9.]*s\) ok |^### |^# (Running|Postmaster|No postmaster)|^server |^waiting /d' {} + | tail -n 25
}
