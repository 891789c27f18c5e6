# shellcheck shell=bash
# The suites of the client packages.  Source it from test/run, whose functions and folders it uses.

# Tells the builds with the newest libraries from the usual ones.
TESTS_OF=''

use_java_package() {
	export IDEM_JAVA_PACKAGE=$WORK/java$TESTS_OF
	once "java$TESTS_OF" build_java "$IDEM_JAVA_PACKAGE"
}

last_release() { basename -a test/releases/*.*.* | sort -V | tail -n 1; }

# Changes into the source of the last release, for its packages and its conformance cases.
enter_last_release() {
	local archive

	archive=$IDEM_RELEASES/$(<"test/releases/$(last_release)/commit").tar
	[ -e "$archive" ] || { echo "SKIPPED: the git history lacks release $(last_release)" >&3; return 1; }
	once last-release tar -xf "$archive" --one-top-level="$WORK/last-release"
	cd "$WORK/last-release" || exit
}

suite_conformance() {
	local stack=${1#plain-} options=() service python

	python=$(libraries_folder python)/bin/python
	if [ "$stack" = "$1" ]; then
		shipped_build
	else
		plain_build
		options+=(--plain "$PLAIN_SQL")
	fi
	if [[ $stack == last-* ]]; then
		enter_last_release || return 0
		stack=${stack#last-}
	fi
	service=("$python" clients/python/tests/service.py "$stack")
	[ -n "${IDEM_LONG:-}" ] || options+=(--quick)
	export PATH=$STAGE_BIN:$PATH PYTHONPATH=clients/python PYTHONDONTWRITEBYTECODE=1
	case $stack in
		naive)
			service=(python3 test/conformance/naive.py)
			test/conformance/run "${options[@]}" --only 'a yes and a no' "${service[@]}"
			options+=(--naive)
			;;
		*-boot*)
			use_java_package
			service=(java -XX:TieredStopAtLevel=1 -XX:+UseSerialGC -cp "$IDEM_JAVA_PACKAGE:$(java_class_path "$stack")"
				idem.conformance.Service "${stack%-*}")
			;;
		node-*)
			once "node$TESTS_OF" build_node "$WORK/node$TESTS_OF"
			service=(node "$WORK/node$TESTS_OF/test/service.js" "${stack#node-}")
			;;
		# Its session belongs to a request, so its workers are those of sqlalchemy-psycopg.
		flask) options+=(--only '^(?!work:)') ;;
	esac
	test/conformance/run "${options[@]}" "${service[@]}"
	tail -n 1 "$LOG" >&3
}

suite_consumer-storm() {
	[ "$1" != unordered ] || export IDEM_STORM_UNORDERED=1
	[ "$1" != losses ] || export IDEM_STORM_LOSSES=1
	use_audit
	use_java_package
	plain_build
	once node build_node "$WORK/node"
	PATH=$STAGE_BIN:$PATH PYTHONPATH=$PWD/test/random/storm \
		IDEM_KAFKA_JARS=$(kafka_folder) IDEM_NODE_PACKAGE=$WORK/node \
		IDEM_PYTHON_LIBRARIES=$(libraries_folder python) IDEM_JAVA_LIBRARIES=$(libraries_folder java) \
		test/random/consumer-storm/run "$WORK/consumer-storm$1" "$PLAIN_SQL"
	tail -n 1 "$LOG" >&3
}

# Runs a part of the suites tap or conformance on the newest version of each library.
suite_newest() {
	TESTS_OF=-newest
	export IDEM_NEWEST=1
	run_suite "$1"
}
