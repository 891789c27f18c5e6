# shellcheck shell=bash
# What the words of the column NEEDS in test/parts stand for.  Source it after test/lib.sh.
#
#	provide WORD...			installs their packages, and fills their caches
#
# Some words also change how a part runs.  Only with "kafka" does it find a broker's jars, and only with "relay" a test
# build of idem-relay, which a plain part with "kafka" gets too.  With "audit", IDEM_AUDIT names a build of idem-audit.
# With "typescript" and "java_package", IDEM_NODE_PACKAGE and IDEM_JAVA_PACKAGE name the run's builds of those packages.
# With "root", it runs by itself, and installs what it needs.

# shellcheck source=arm64.sh
. "$IDEM_ROOT/test/harness/arm64.sh"
# shellcheck source=assertions.sh
. "$IDEM_ROOT/test/harness/assertions.sh"

go_packages() {
	[ -x /usr/local/go/bin/go ] || echo golang-go
}

packages_for() {
	case $1 in
		arm64) echo "${ARM64_PACKAGES[@]}" ;;
		assertions) echo "${ASSERTIONS_PACKAGES[@]}" ;;
		browser) echo "${BROWSER_PACKAGES[@]}" ;;
		clang) echo clang unzip ;;
		cloudevents | debezium | flyway | liquibase | java | java_package | java_sdks | maven | \
			kafka42 | mirror | mybatis | zookeeper)
			echo "${JAVA_PACKAGES[@]}"
			;;
		curl | faketime | gcovr | pgbouncer | pgpool2 | spin | valgrind) echo "$1" ;;
		fuzzer) echo "${FUZZ_PACKAGES[@]}" ;;
		go) go_packages ;;
		jdbc) echo libpostgresql-jdbc-java "${JAVA_PACKAGES[@]}" ;;
		kafka) echo "${KAFKA_PACKAGES[@]}" ;;
		kubernetes | python | reversion | zig) echo python3-venv ;;
		linters) echo "${LINT_PACKAGES[@]}" php-cli ruby && node_packages && go_packages ;;
		node | node22 | typescript) node_packages ;;
		patroni) echo "${STORM_PACKAGES[@]}" ;;
		peers) hash_peers_packages all ;;
		php) echo php-cli php-pgsql php-illuminate-database ;;
		plpgsql_check) need "${PG_PACKAGES[@]}" && echo "postgresql-$(server_major)-plpgsql-check" ;;
		plproxy) plproxy_package ;;
		promtool) echo "${ALERTS_PACKAGES[@]}" ;;
		psutil) echo python3-psutil ;;
		psycopg) echo "${DEMO_PACKAGES[@]}" ;;
		rails) echo "${RAILS_PACKAGES[@]}" ;;
		root) echo debootstrap ;;
		audit | newest | relay) ;;
		*) die "test/parts names the need \"$1\", which test/harness/needs.sh lacks" ;;
	esac
}

fill_cache_for() {
	case $1 in
		arm64) arm64_system ;;
		assertions) assertions_server ;;
		cloudevents | debezium | kafka | kafka42 | mirror | mybatis | zookeeper) "$1_jars" ;;
		flyway | java | java_sdks | kubernetes | liquibase | maven | node | python | reversion | zig) libraries "$1" ;;
		java_package) libraries java ;;
		linters) libraries lint && checkstyle_jars && pmd_jars ;;
		node22) if ! node_is_at_least 22 22 && command -v micromamba; then libraries node22; fi ;;
		peers) hash_peers all ;;
		typescript) libraries node && if node_is_recent; then libraries orm; fi ;;
	esac
}

# The newest libraries are fetched again when they are a day old.
provide_newest() {
	local word
	local -x IDEM_NEWEST=1

	find "$(cache_folder . none)" -maxdepth 1 -name 'libraries-*-newest' -writable -mtime +0 -exec rm -rf {} +
	for word in "$@"; do
		fill_cache_for "$word" >/dev/null
	done
}

provide() {
	local word packages="${PG_PACKAGES[*]} ${BUILD_PACKAGES[*]} ccache git libipc-run-perl libpq-dev"

	for word in "$@"; do
		packages+=" $(packages_for "$word")"
	done
	# shellcheck disable=SC2046	# a list of names
	need $(tr -s ' ' '\n' <<<"$packages" | sort -u)
	for word in "$@"; do
		fill_cache_for "$word" >/dev/null
	done
	if [[ " $* " == *' newest '* ]]; then
		provide_newest "$@"
	fi
}
