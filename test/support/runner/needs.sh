# shellcheck shell=bash
# What the words of a test's "needs" stand for.  Source it after test/lib.sh.
#
#	provide WORD...			installs their packages, and fills their caches
#
# Every test has PostgreSQL, a C compiler, librdkafka, Perl, Python and git.  Some words also change how it runs:
#
#	alone			no other part runs meanwhile, since it measures time
#	audit			IDEM_AUDIT names a build of idem-audit
#	by_name			it needs a server that a release's steps don't have, so those leave it out
#	java_package	IDEM_JAVA_PACKAGE names a build of that package, and "typescript" does so in IDEM_NODE_PACKAGE
#	kafka			it can start brokers; in the plain form, this includes "relay"
#	relay			IDEM_RELAY names a test build of idem-relay
#	root			it is a script that runs as root and by itself, and installs what it needs
#	slow			it takes far longer than the others, and so starts first
#	system_server	it runs on the system's server, and never on conda-forge's

# shellcheck source=conda.sh
. "$IDEM_ROOT/test/support/runner/conda.sh"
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
		alone | audit | by_name | relay | slow | system_server) ;;
		cloudevents | debezium | flyway | liquibase | java | java_package | java_sdks | maven | kafka42 | mirror) ;;
		go | kubernetes | mybatis | node | python | reversion | typescript | zig | zookeeper) ;;
		*) die "a test needs \"$1\", which test/support/runner/needs.sh does not know" ;;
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

provide() {
	local word pid fetchers=() failed=0 languages=python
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
	# Side by side, since each mostly waits for the network.
	python_environment >/dev/null &
	fetchers+=($!)
	for word in "$@"; do
		fill_cache_for "$word" >/dev/null &
		fetchers+=($!)
	done
	for pid in "${fetchers[@]}"; do
		wait "$pid" || failed=1
	done
	[ "$failed" -eq 0 ] || die 'could not fetch what the tests need'
}
