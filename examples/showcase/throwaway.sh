# Shell functions that examples/demo, lab and start share.  Source it, from bash, after requirements.sh.
#
#	build_in_folder NAME [TARGET...]	builds idem, and targets of examples/Makefile, in a
#										folder that goes with the script.  Sets "folder",
#										"examples" (the examples in it) and STAGE_BIN
#	run_program NAME [OPTION...]		runs the program in that folder of showcase/, and
#										exits with its status

# The function that makes the server.
stage_with=stage_extension

# A copy of conda-forge's server still looks for extensions in the original's folders.  Since version 18, settings can add ours.
stage_extension() {
	local libraries share

	stage_server "$1"
	libraries=$("$PG_CONFIG" --pkglibdir) share=$("$PG_CONFIG" --sharedir)
	if [ "$("$STAGE_BIN/pg_config" --sharedir)" = "$share" ]; then
		if ! "$STAGE_BIN/postgres" --describe-config | grep '^extension_control_path' >/dev/null; then
			note 'This PostgreSQL loads extensions only from its own folders.  Use version 18 or later, or examples/demo --managed.'
			return 1
		fi
		cat >"$folder/extension.conf" <<-CONF
			dynamic_library_path = '$1$libraries:\$libdir'
			extension_control_path = '$1$share:\$system'
		CONF
	fi
	stage "$1"
}

build_in_folder() {
	local name=$1
	shift

	folder=$(mktemp -d "${TMPDIR:-/tmp}/idem-$name.XXXXXX")
	trap 'rm -rf "$folder"' EXIT
	# Signals reach the program as well, which stops what it started; the folder goes after that.
	interrupted=''
	trap 'interrupted=1' INT TERM HUP
	examples=$folder/stage/build/examples
	# The build is used once and for a light load, so optimising it would take more time than it saves.
	export COPT=${COPT:--O0 -g0}

	printf '%sBuilding idem ...%s\n' "$DIM" "$RESET"
	if ! { "$stage_with" "$folder/stage" && { [ $# -eq 0 ] || make -s -C "$examples" "$@"; }; } >"$folder/build" 2>&1; then
		[ -z "$interrupted" ] || exit 130
		tail -n 30 "$folder/build" >&2
		die "could not build idem"
	fi
}

# From the build's folder, which stays when everything is kept.
run_program() {
	local name=$1 status=0
	shift

	PYTHONDONTWRITEBYTECODE=1 PYTHONPATH=$examples/showcase:$examples/lib${PYTHONPATH:+:$PYTHONPATH} \
		forward_signals "$PYTHON" "$examples/showcase/$name" --folder "$folder" --bin "$STAGE_BIN" "$@" || status=$?
	# What was kept running lives in the folder, with a script that removes it.
	if [ -e "$folder/stop" ]; then
		trap - EXIT
	fi
	exit "$status"
}
