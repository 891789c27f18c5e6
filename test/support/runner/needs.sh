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
. "$IDEM_ROOT/test/support/runner/arm64.sh"
# shellcheck source=assertions.sh
. "$IDEM_ROOT/test/support/runner/assertions.sh"

# Those that the machine has to bring.  Python is needed by all parts.
languages_for() {
	case $1 in
		cloudevents | debezium | flyway | liquibase | java | java_package | java_sdks | maven | jdbc | \
			kafka | kafka42 | mirror | mybatis | zookeeper)
			echo java
			;;
		go) echo go ;;
		linters) echo go java node ;;
		node | peers | typescript) echo node ;;
	esac
}

packages_for() {
	case $1 in
		arm64) echo "${ARM64_PACKAGES[@]}" ;;
		assertions) echo "${ASSERTIONS_PACKAGES[@]}" ;;
		browser) echo "${BROWSER_PACKAGES[@]}" ;;
		clang) echo clang unzip ;;
		curl | faketime | gcovr | pgbouncer | pgpool2 | spin | valgrind) echo "$1" ;;
		fuzzer) echo "${FUZZ_PACKAGES[@]}" ;;
		jdbc) echo libpostgresql-jdbc-java ;;
		kafka) echo "${KAFKA_PACKAGES[@]}" ;;
		linters) echo "${LINT_PACKAGES[@]}" php-cli ruby ;;
		patroni) echo "${STORM_PACKAGES[@]}" ;;
		peers) hash_peers_packages all ;;
		php) echo php-cli php-pgsql php-illuminate-database ;;
		plpgsql_check) need "${PG_PACKAGES[@]}" && echo "postgresql-$(server_major)-plpgsql-check" ;;
		plproxy) plproxy_package ;;
		promtool) echo "${ALERTS_PACKAGES[@]}" ;;
		psycopg) echo python3-psycopg ;; # for the recovery's scripts, which run on Debian's Python
		rails) echo "${RAILS_PACKAGES[@]}" ;;
		root) echo debootstrap ;;
		audit | newest | relay) ;;
		cloudevents | debezium | flyway | liquibase | java | java_package | java_sdks | maven | kafka42 | mirror) ;;
		go | kubernetes | mybatis | node | python | reversion | typescript | zig | zookeeper) ;;
		*) die "test/parts names the need \"$1\", which test/support/runner/needs.sh lacks" ;;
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
		peers) hash_peers all ;;
		typescript) libraries node && libraries orm ;;
	esac
}

# The newest libraries are fetched again when they are a day old.
provide_newest() {
	local word own_cache
	local -x IDEM_NEWEST=1

	own_cache=$(cache_folder . none)
	[ ! -d "$own_cache" ] || find "$own_cache" -maxdepth 1 -name 'libraries-*-newest' -writable -mtime +0 \
		-exec rm -rf {} +
	for word in "$@"; do
		fill_cache_for "$word" >/dev/null
	done
}

provide() {
	local word languages=python
	local packages="${PG_PACKAGES[*]} ${BUILD_PACKAGES[*]} ${DEMO_PACKAGES[*]} ccache git libipc-run-perl libpq-dev"

	for word in "$@"; do
		languages+=" $(languages_for "$word")"
		packages+=" $(packages_for "$word")"
	done
	# shellcheck disable=SC2046	# a list of names
	need $(tr -s ' ' '\n' <<<"$packages" | sort -u)
	# After the packages, which bring the libatomic that Node.js needs in a bare Debian.
	# shellcheck disable=SC2046	# a list of names
	need_languages $(tr -s ' ' '\n' <<<"$languages" | sort -u)
	python_environment >/dev/null
	for word in "$@"; do
		fill_cache_for "$word" >/dev/null
	done
	if [[ " $* " == *' newest '* ]]; then
		provide_newest "$@"
	fi
}
