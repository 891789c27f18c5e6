# Shell functions of the tests, on top of those in tools/.  Source it from bash.
#
#	kafka_prepared			prints the folder with what brokers would make anew each time
#	debezium_jars			prints the folder with the jars of Debezium and Kafka Connect
#	zookeeper_jars			the same of the last Kafka that runs with ZooKeeper
#	cloudevents_jars		the same of the CloudEvents library for Kafka
#	mirror_jars				the same of MirrorMaker 2
#	mybatis_jars			the same of MyBatis
#	checkstyle_jars, pmd_jars	the same of the linters for Java
#	hash_peers all|rust		prints the folder with other makers of canonical JSON
#	libraries python|node|orm|go|java|maven|lint|kubernetes|flyway|liquibase|zig
#							prints the folder with what clients and examples in that language need
#	free_port				prints a TCP port that is free on 127.0.0.1

. "$(dirname "${BASH_SOURCE[0]}")/../tools/lib.sh"
. "$IDEM_ROOT/test/support/libraries/java.sh"
. "$IDEM_ROOT/test/support/libraries/node.sh"
. "$IDEM_ROOT/test/support/libraries/python.sh"

DEBEZIUM_VERSION=3.6.1.Final
CONNECT_VERSION=4.3.1 # that Debezium uses classes of Kafka that 4.4 no longer has
ZOOKEEPER_KAFKA_VERSION=3.9.2
KAFKA_42_VERSION=4.2.2 # the client of Spring Boot 4.1, whose poll may return before a revoked partition is dropped
CLOUDEVENTS_VERSION=4.0.1
MYBATIS_VERSION=3.6.0
MYBATIS_SPRING_VERSION=4.1.0
CHECKSTYLE_VERSION=14.6.0
PMD_VERSION=7.28.0 # the newest pmd-cli that could be fetched
KUBERNETES_VALIDATE=kubernetes-validate==1.37.0
# Zig has a C compiler, and the headers of macOS and musl.
ZIG=ziglang==0.17.1
# Migration tools in Java.
JDBC_DRIVER=org.postgresql:postgresql:42.7.15
FLYWAY_JARS=(org.flywaydb:flyway-database-postgresql:13.15.0 "$JDBC_DRIVER")
# Liquibase 5 has no open-source licence.
LIQUIBASE_JARS=(org.liquibase:liquibase-core:4.33.0 info.picocli:picocli:4.7.7 "$JDBC_DRIVER")
GO_CLIENTS=(github.com/jackc/pgx/v5@v5.14.1)

# A cluster that fails over by itself, for the storm.
STORM_PACKAGES=(patroni etcd-server python3-etcd)
# promtool, for the test of the alerts.
ALERTS_PACKAGES=(prometheus)
# Rails, for the test of migration tools.
RAILS_PACKAGES=(ruby-activerecord ruby-railties ruby-pg)
# A browser, for the page of the lab.
BROWSER_PACKAGES=(chromium chromium-driver)
# Linters that Debian has; test/checks/lint names the others.
LINT_PACKAGES=(clang-tidy shellcheck libperl-critic-perl)
# What it takes to fuzz: the clang of Debian 12, of 13, or a later one.
case $(sed -n 's/^VERSION_ID="\([0-9]*\).*/\1/p' /etc/os-release 2>/dev/null) in
	12) FUZZ_PACKAGES=(clang-14 libclang-rt-14-dev) ;;
	13) FUZZ_PACKAGES=(clang-19 libclang-rt-19-dev) ;;
	*) FUZZ_PACKAGES=(clang libclang-rt-dev) ;;
esac

# Maven runs too briefly to gain from the optimizing compiler.
export MAVEN_OPTS=${MAVEN_OPTS:--XX:TieredStopAtLevel=1 -XX:+UseSerialGC}

# Says which language a file is in: by its name, or by its first line.
language_of() {
	local first

	case $1 in
		*.sh) echo shell ;;
		*.pl | *.pm) echo perl ;;
		*.py) echo python ;;
		*)
			LC_ALL=C read -r -n 64 first <"$1" || true
			case $first in
				'#!'*bash* | '#!/bin/sh'*) echo shell ;;
				'#!'*perl*) echo perl ;;
				'#!'*python*) echo python ;;
			esac
			;;
	esac
}

# What brokers and their clients would make anew each time.  A folder for each JVM and each
# state of test/support/clients.
kafka_prepared() {
	local state folder

	state=$({ java -version 2>&1 && cat "$IDEM_ROOT"/test/support/clients/*.java; } | cksum)
	folder=$(cache_folder "kafka-$KAFKA_VERSION-prepared-${state% *}" complete)
	cached "$folder" complete prepare_kafka "$folder"
}

#	clients.jar		the programs of test/support/clients, compiled
#	formatted		the folder of a broker, as Kafka's tool formats it
#	classes.jsa		an archive of the classes that a broker loads: it starts in half the time
prepare_kafka() {
	local folder=$1 jars port controller command broker
	local java=(java -XX:TieredStopAtLevel=1 -Dorg.slf4j.simpleLogger.defaultLogLevel=error)

	note "preparing Kafka in $folder"
	jars=$(kafka_folder)
	port=$(free_port)
	controller=$(free_port)
	command=$(free_port)
	rm -rf "$folder/data"
	javac -d "$folder/clients" -cp "$jars/*" "$IDEM_ROOT"/test/support/clients/*.java && jar -cf "$folder/clients.jar" -C "$folder/clients" . || return
	printf '%s\n' process.roles=broker,controller node.id=1 "controller.quorum.voters=1@127.0.0.1:$controller" \
		"listeners=PLAINTEXT://127.0.0.1:$port,CONTROLLER://127.0.0.1:$controller" controller.listener.names=CONTROLLER \
		"log.dirs=$folder/data" >"$folder/properties"
	"${java[@]}" -cp "$jars/*" kafka.tools.StorageTool format -t idem-tests-cluster-001 -c "$folder/properties" >/dev/null || return
	cp -R "$folder/data" "$folder/formatted"

	setpriv --pdeathsig KILL "${java[@]}" "-XX:ArchiveClassesAtExit=$folder/classes.jsa" -cp "$jars/*:$folder/clients.jar" \
		Broker "$command" "127.0.0.1:$port" "$folder/properties" >"$folder/log" 2>&1 &
	broker=$!
	perl -MIO::Socket::INET -e '
		my $socket;
		select undef, undef, undef, 0.05 until kill(0, $ARGV[1]) == 0 || ($socket = IO::Socket::INET->new($ARGV[0]));
		print $socket "create t 1 1\n";
		print scalar <$socket>;' "127.0.0.1:$command" "$broker" | grep -qx ok || return
	kill "$broker"
	wait "$broker" || true
	rm -rf "$folder/data"
	# Kafka closes some of its files to others, and all users share what root has prepared.
	chmod -R a+rX "$folder" && [ -e "$folder/classes.jsa" ]
}

debezium_jars() {
	local folder

	folder=$(cache_folder "debezium-$DEBEZIUM_VERSION-connect-$CONNECT_VERSION" complete)
	cached "$folder" complete fetch_debezium "$folder"
}

# Its brokers would log nothing through that second binding of SLF4J.
fetch_zookeeper() { fetch_kafka "$1" && rm "$1"/slf4j-reload4j-*.jar; }

zookeeper_jars() {
	local KAFKA_VERSION=$ZOOKEEPER_KAFKA_VERSION folder

	folder=$(kafka_folder)
	cached "$folder" complete fetch_zookeeper "$folder"
}

cloudevents_jars() {
	local folder

	folder=$(cache_folder "cloudevents-$CLOUDEVENTS_VERSION" complete)
	cached "$folder" complete fetch_jars "$folder" "CloudEvents $CLOUDEVENTS_VERSION" \
		"io.cloudevents:cloudevents-kafka:$CLOUDEVENTS_VERSION"
}

mirror_jars() {
	local folder

	folder=$(cache_folder "mirror-$CONNECT_VERSION" complete)
	cached "$folder" complete fetch_jars "$folder" "MirrorMaker $CONNECT_VERSION" \
		"org.apache.kafka:connect-mirror:$CONNECT_VERSION" org.slf4j:slf4j-simple:1.7.36
}

kafka42_jars() {
	local folder

	folder=$(cache_folder "kafka-clients-$KAFKA_42_VERSION" complete)
	cached "$folder" complete fetch_jars "$folder" "Kafka's client $KAFKA_42_VERSION" \
		"org.apache.kafka:kafka-clients:$KAFKA_42_VERSION"
}

mybatis_jars() {
	local folder

	folder=$(cache_folder "mybatis-$MYBATIS_VERSION-spring-$MYBATIS_SPRING_VERSION" complete)
	cached "$folder" complete fetch_jars "$folder" "MyBatis $MYBATIS_VERSION" "org.mybatis:mybatis:$MYBATIS_VERSION" \
		"org.mybatis:mybatis-spring:$MYBATIS_SPRING_VERSION" \
		"org.mybatis.spring.boot:mybatis-spring-boot-autoconfigure:$MYBATIS_SPRING_VERSION"
}

checkstyle_jars() {
	local folder

	folder=$(cache_folder "checkstyle-$CHECKSTYLE_VERSION" complete)
	cached "$folder" complete fetch_jars "$folder" Checkstyle "com.puppycrawl.tools:checkstyle:$CHECKSTYLE_VERSION"
}

pmd_jars() {
	local folder

	folder=$(cache_folder "pmd-$PMD_VERSION" complete)
	cached "$folder" complete fetch_jars "$folder" PMD "net.sourceforge.pmd:pmd-"{cli,java}":$PMD_VERSION"
}

# PL/Proxy for the server of the tests; Debian has no package of it without a version.
plproxy_package() {
	need "${PG_PACKAGES[@]}"
	"$PG_CONFIG" --version | sed 's/^PostgreSQL \([0-9]*\).*/postgresql-\1-plproxy/'
}

# The versions that are wanted, as the tools of the language read them.
library_versions() {
	case $1 in
		go) printf '%s\n' "${GO_CLIENTS[@]}" ;;
		kubernetes) echo "$KUBERNETES_VALIDATE" ;;
		zig) echo "$ZIG" ;;
		flyway) printf '%s\n' "${FLYWAY_JARS[@]}" ;;
		liquibase) printf '%s\n' "${LIQUIBASE_JARS[@]}" ;;
		lint) cat "$IDEM_ROOT"/test/checks/lint/{requirements.txt,package.json} ;;
		*) "versions_for_$1" ;;
	esac
}

# A folder for each list of versions.
libraries_folder() { cache_folder "libraries-$1-$(library_versions "$1" | cksum | cut -d' ' -f1)" complete; }

libraries() {
	local folder

	folder=$(libraries_folder "$1")
	cached "$folder" complete fetch_libraries "$folder" "$1"
}

fetch_libraries() {
	note "fetching libraries ($2) into $1"
	if ! "install_for_$2" "$1" >"$1/log" 2>&1 </dev/null; then
		tail -n 20 "$1/log" >&2
		note "could not fetch libraries ($2)"
		return 1
	fi
}

install_for_lint() {
	make_venv "$1" && "$1/bin/pip" install --quiet -r "$IDEM_ROOT/test/checks/lint/requirements.txt" &&
		cp "$IDEM_ROOT/test/checks/lint/package.json" "$1" && npm install --silent --no-audit --no-fund --prefix "$1"
}

install_for_kubernetes() {
	make_venv "$1" && "$1/bin/pip" install --quiet "$KUBERNETES_VALIDATE"
}

install_for_zig() {
	make_venv "$1" && "$1/bin/pip" install --quiet --target "$1/zig" "$ZIG"
}

install_for_flyway() { fetch_jars "$1" Flyway "${FLYWAY_JARS[@]}"; }

install_for_liquibase() { fetch_jars "$1" Liquibase "${LIQUIBASE_JARS[@]}"; }

install_for_go() {
	rm -f "$1/go.mod" && go_in "$1" mod init clients && go_in "$1" get "${GO_CLIENTS[@]}"
}

# go_in FOLDER ARGUMENT...	runs Go in the module there, which keeps all that Go leaves
go_in() {
	(cd "$1" && PATH=$PATH:/usr/local/go/bin GOPATH=$1/path GOCACHE=$1/cache GOFLAGS=-modcacherw go "${@:2}")
}

# Debezium's connector and the Kafka Connect that runs it.
fetch_debezium() {
	fetch_jars "$1" "Debezium $DEBEZIUM_VERSION" "org.apache.kafka:connect-runtime:$CONNECT_VERSION" \
		"org.apache.kafka:connect-json:$CONNECT_VERSION" "org.apache.kafka:connect-transforms:$CONNECT_VERSION" \
		"io.debezium:debezium-connector-postgres:$DEBEZIUM_VERSION" \
		"io.debezium:debezium-embedded:$DEBEZIUM_VERSION" org.slf4j:slf4j-simple:1.7.36
}

# A folder for each state of test/random/hash/peers.
hash_peers_folder() {
	local state

	state=$(cd "$IDEM_ROOT/test/random/hash/peers" && find . -type f -print0 | sort -z | xargs -0 sha256sum | sha256sum)
	cache_folder "hash-peers-${state:0:12}" "complete-$1"
}

# The package that builds the peer in Rust, unless that is there already; a cargo from elsewhere will do.
hash_peers_packages() {
	[ ! -r "$(hash_peers_folder "$1")/complete-$1" ] || return 0
	# Debian 12's cargo is too old for them; this one is kept up to date.
	command -v cargo >/dev/null || echo cargo-web
}

# All of them, or the one that is written in Rust.
hash_peers() {
	local folder

	folder=$(hash_peers_folder "$1")
	cached "$folder" "complete-$1" fetch_hash_peers "$folder" "$1"
}

fetch_hash_peers() {
	note "fetching other makers of canonical JSON into $1"
	if ! "$IDEM_ROOT/test/random/hash/peers/install" "$@" >"$1/log" 2>&1 </dev/null; then
		tail -n 20 "$1/log" >&2
		note "could not install them"
		return 1
	fi
}

# Puts the sources of the releases into the cache, for tests that build them: the plain user's copy has no git history.
release_sources() {
	local commit

	IDEM_RELEASES=$(cache_folder releases none)
	export IDEM_RELEASES
	while read -r commit; do
		if [ ! -s "$IDEM_RELEASES/$commit.tar" ] && git cat-file -e "$commit" 2>/dev/null; then
			mkdir -p "$IDEM_RELEASES"
			git archive -o "$IDEM_RELEASES/partial-$$.tar" "$commit"
			mv "$IDEM_RELEASES/partial-$$.tar" "$IDEM_RELEASES/$commit.tar"
		fi
	done < <(cat test/releases/*/commit)
}

# Below the ports that the system gives to clients: one of these may be taken before a server listens on it.
free_port() {
	perl -MIO::Socket::INET -e '
		for (1 .. 100) {
			my $port = 10_000 + int rand 20_000;
			next unless IO::Socket::INET->new(Listen => 1, LocalAddr => "127.0.0.1", LocalPort => $port);
			print "$port\n";
			exit;
		}
		die "no free port: $!\n";'
}
