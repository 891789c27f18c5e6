# shellcheck shell=bash
# Builds the client packages, and runs what all three must pass.
#
#	use_java_package, use_node_package	name the run's build in IDEM_JAVA_PACKAGE or IDEM_NODE_PACKAGE
#	conformance STACK [OPTION...]		the options are those of test/conformance/run
#	consumer_storm						the consumers' fault test

# The service must be back before its lease ends, which a JVM on a busy machine does not manage.
# shellcheck disable=SC2034 # it is for the tests
RESTART_CASE='call: recovery finishes the call of a process that has died'

use_java_package() {
	export IDEM_JAVA_PACKAGE=$WORK/java
	once java build_java "$IDEM_JAVA_PACKAGE"
}

use_node_package() {
	export IDEM_NODE_PACKAGE=$WORK/node
	once node build_node "$IDEM_NODE_PACKAGE"
}

# Prints a folder with the source of the last release.  It fails if the git history lacks that.
last_release_source() {
	local release archive

	release=$(basename -a test/releases/*.*.* | sort -V | tail -n 1)
	archive=$IDEM_RELEASES/$(<"test/releases/$release/commit").tar
	[ -e "$archive" ] && once last-release tar -xf "$archive" --one-top-level="$WORK/last-release" || return
	echo "$WORK/last-release"
}

# With IDEM_PACKAGES, the cases and the Python package are those of that folder.
conformance() (
	local stack=$1 options=("${@:2}") service

	if [ -n "${IDEM_PLAIN:-}" ]; then
		plain_build
		options+=(--plain "$PLAIN_SQL")
	else
		shipped_build
	fi
	[ -n "${IDEM_LONG:-}" ] || options+=(--quick)
	case $stack in
		naive) service=(python3 test/conformance/naive.py) ;;
		jdbc | jpa*)
			use_java_package
			service=(java -XX:TieredStopAtLevel=1 -XX:+UseSerialGC -cp "$IDEM_JAVA_PACKAGE:$(java_class_path "$stack")"
				idem.conformance.Service "$stack")
			;;
		node-*)
			use_node_package
			service=(node "$IDEM_NODE_PACKAGE/test/service.js" "${stack#node-}")
			;;
		*) service=("$(libraries_folder python)/bin/python" clients/python/tests/service.py "$stack") ;;
	esac
	cd "${IDEM_PACKAGES:-.}" || exit
	PATH=$STAGE_BIN:$PATH PYTHONPATH=clients/python test/conformance/run "${options[@]}" "${service[@]}"
	tell_last_line
)

consumer_storm() {
	plain_build
	prepare_needs
	PATH=$STAGE_BIN:$PATH PYTHONPATH=$PWD/test/random/storm IDEM_JAVA_LIBRARIES=$(libraries_folder java) \
		test/random/consumer-storm/run "$OUTPUT/storm" "$PLAIN_SQL"
	tell_last_line
}
