# shellcheck shell=bash
# The suites of the client packages.  Source it from test/run, whose functions and folders it uses.

# Tells the builds with the last release's tests from those with today's.
TESTS_OF=''

# The package and its tests, as its own Spring Boot compiles them.
build_java() {
	local folder=$WORK/java$TESTS_OF

	mkdir -p "$folder" && cp -R clients/java/src/{main,test}/resources/. "$folder" &&
		find clients/java/src -name '*.java' -exec javac -J-XX:TieredStopAtLevel=1 -proc:none -parameters -d "$folder" \
			-cp "$(<"$(libraries_folder java)/boot3")" {} +
}

# java_class_path STACK	without the optional libraries, and with JDBC without JPA
java_class_path() {
	local absent='/jooq|-data-|aspect|kafka|spring-web|micrometer-tracing'

	[[ $1 == jpa-* ]] || absent+='|hibernate|jakarta.persistence|spring-orm|-jpa'
	echo "$WORK/java$TESTS_OF:$(tr : '\n' <"$(libraries_folder java)/${1#*-}" | grep -vE "($absent)[^/]*\$" | paste -sd:)"
}

# The TypeScript package with its tests, as "npm install" in both folders leaves them.
build_node() {
	local folder=$WORK/node$TESTS_OF

	mkdir -p "$folder" && cp -R clients/node/{README.md,package.json,tsconfig.json,src,test} docs/testing.md "$folder" &&
		ln -s "$(libraries_folder node)/node_modules" "$folder" &&
		ln -s "$(libraries_folder orm)/node_modules" "$folder/test" &&
		"$folder/node_modules/.bin/tsc" --project "$folder"
}

suite_conformance() {
	local stack=${1#plain-} options=() service

	service=("$(libraries_folder python)/bin/python" clients/python/tests/service.py "$stack")
	if [ "$stack" = "$1" ]; then
		shipped_build
	else
		plain_build
		options+=(--plain "$PLAIN_SQL")
	fi
	[ -n "${IDEM_LONG:-}" ] || options+=(--quick)
	export PATH=$STAGE_BIN:$PATH PYTHONPATH=clients/python PYTHONDONTWRITEBYTECODE=1
	case $stack in
		naive)
			service=(/usr/bin/python3 test/conformance/naive.py)
			test/conformance/run "${options[@]}" --only 'a yes and a no' "${service[@]}"
			options+=(--naive)
			;;
		*-boot*)
			once "java$TESTS_OF" build_java
			service=(java -XX:TieredStopAtLevel=1 -XX:+UseSerialGC -cp "$(java_class_path "$stack")" idem.conformance.Service "${stack%-*}")
			;;
		node-*)
			node_is_recent || { echo "$OLD_NODE" >&3; return; }
			once "node$TESTS_OF" build_node
			service=(node "$WORK/node$TESTS_OF/test/service.js" "${stack#node-}")
			;;
		# It does not report why a session ended.
		*psycopg2) options+=(--only '^(?!inbox: a shutdown)') ;;
	esac
	test/conformance/run "${options[@]}" "${service[@]}"
	tail -n 1 "$LOG" >&3
}

last_release() { basename -a test/releases/*.*.* | sort -V | tail -n 1; }

# Today's packages, with the last release's tests around them.
build_released() {
	mkdir "$WORK/released" && copy_source "$WORK/released" &&
		env --chdir "$WORK/released" test/releases/overlay "$(last_release)"
}

# Runs a part of the suites tap or conformance in that tree, with the slow cases.
suite_released() {
	if [ ! -e "$IDEM_RELEASES/$(<"test/releases/$(last_release)/commit").tar" ]; then
		echo "SKIPPED: the git history lacks release $(last_release)" >&3
		return
	fi
	once released build_released
	cd "$WORK/released" || return
	TESTS_OF=-released
	export IDEM_LONG=1
	run_suite "$1"
}
