# Shell functions that test/run and the examples share.  Source it from bash.
#
#	need PACKAGE...			installs the Debian packages that are missing
#	as_plain_user SCRIPT...	a cluster refuses to start as root: runs SCRIPT in a
#							copy of the tree as user postgres, and exits with its
#							status; does nothing for any other user
#	stage DIR [MAKE ARGS]	a PostgreSQL of our own in DIR, with idem in it
#	kafka_jars				prints the folder with Apache Kafka's jars
#	kafka_prepared			prints the folder with what brokers would make anew each time
#	debezium_jars			the same of Debezium and Kafka Connect
#	cloudevents_jars		the same of the CloudEvents library for Kafka
#	hash_peers all|rust		prints the folder with other makers of canonical JSON
#	libraries python|node|go|maven|lint
#							prints the folder with what clients and examples in that language need
#	free_port				prints a TCP port that is free on 127.0.0.1
#
# Settings from outside: PG_CONFIG (find_pg_config sets it otherwise), IDEM_CACHE (folder
# for Kafka's jars and others), IDEM_KEEP=1 (keep the copy that as_plain_user makes), IDEM_BUILT
# (a folder where the same sources were built: stage takes over what came of that), TMPDIR,
# NO_COLOR.

IDEM_ROOT=$(cd "$(dirname "${BASH_SOURCE[0]}")/.." && pwd)
KAFKA_VERSION=4.3.1
DEBEZIUM_VERSION=3.6.1.Final
CLOUDEVENTS_VERSION=4.0.1
# Clients for PostgreSQL, beside those that examples name.  This pgx is the last one that Debian 12's Go compiles.
PYTHON_CLIENTS=(SQLAlchemy==2.0.44 Django==5.2.8 asyncpg==0.30.0)
GO_CLIENTS=(github.com/jackc/pgx/v5@v5.5.5)

# A server to build for: 15 or newer, with its programs and its headers.
is_pg_config() {
	local major

	major=$("$1" --version 2>/dev/null | sed -n 's/^PostgreSQL \([0-9]*\).*/\1/p')
	[ "${major:-0}" -ge 15 ] && [ -x "$("$1" --bindir)/initdb" ] && [ -e "$("$1" --includedir-server)/postgres.h" ]
}

# Sets PG_CONFIG, unless it is set, to that of PATH, or else of the newest server in
# Debian's folders, of those that one can build for.  1: there is none.
find_pg_config() {
	local config

	[ -z "${PG_CONFIG:-}" ] || return 0
	while read -r config; do
		if is_pg_config "$config"; then
			export PG_CONFIG=$config
			return
		fi
	done < <(type -P pg_config || true; printf '%s\n' /usr/lib/postgresql/*/bin/pg_config | sort -rV)
	return 1
}

# The server of the distribution where there is none.
PG_PACKAGES=()
find_pg_config || PG_PACKAGES=(postgresql postgresql-server-dev-all)

# What it takes to build idem, on top of PG_PACKAGES.
BUILD_PACKAGES=(build-essential pkg-config librdkafka-dev)
# What it takes to run Apache Kafka and to look into it.  (The JDK compiles clients in Java.)
KAFKA_PACKAGES=(kafkacat openssl)
type -P javac >/dev/null || KAFKA_PACKAGES+=(default-jdk-headless)
# What it takes to run the worked examples, which are in Python.
DEMO_PACKAGES=(python3-psycopg python3-confluent-kafka)
# What it takes to run the code of the README: SQL, Python and Java.
README_PACKAGES=(python3-psycopg libpostgresql-jdbc-java)
# What it takes to fetch libraries; a Go from go.dev will do.
LIBRARIES_PACKAGES=(python3-venv maven)
[ -x /usr/local/go/bin/go ] || LIBRARIES_PACKAGES+=(golang-go)
# What stands between clients and the server in one of the tests.
POOLER_PACKAGES=(pgbouncer)
# A cluster that fails over by itself, for long:storm.
STORM_PACKAGES=(patroni etcd-server python3-etcd python3-psutil)
# promtool, for long:alerts.
ALERTS_PACKAGES=(prometheus)
# A browser, for the page of the lab.
BROWSER_PACKAGES=(chromium chromium-driver)
# What it takes to compare hashes with a second writer.
HASH_PACKAGES=(python3-psycopg)
# Linters that Debian has; test/lint names the others.
LINT_PACKAGES=(clang-tidy shellcheck libperl-critic-perl python3-venv)
# What it takes to fuzz: the clang of Debian 12, of 13, or a later one.
case $(sed -n 's/^VERSION_ID="\([0-9]*\).*/\1/p' /etc/os-release 2>/dev/null) in
	12) FUZZ_PACKAGES=(clang-14 libclang-rt-14-dev) ;;
	13) FUZZ_PACKAGES=(clang-19 libclang-rt-19-dev) ;;
	*) FUZZ_PACKAGES=(clang libclang-rt-dev) ;;
esac

# Colours on a terminal only, so that output in a file or a pipe is plain.
if [ -t 1 ] && [ -z "${NO_COLOR:-}" ] && [ "${TERM:-dumb}" != dumb ]; then
	BOLD=$'\e[1m' DIM=$'\e[2m' RED=$'\e[31m' GREEN=$'\e[32m' YELLOW=$'\e[33m' BLUE=$'\e[34m' RESET=$'\e[0m'
else
	BOLD='' DIM='' RED='' GREEN='' YELLOW='' BLUE='' RESET=''
fi
export BOLD DIM RED GREEN YELLOW BLUE RESET

note() { printf '%s\n' "$*" >&2; }

die() {
	printf '%s%s%s\n' "$RED" "$*" "$RESET" >&2
	exit 1
}

# A package counts as there only when it is fully installed, not merely known.
is_installed() {
	[ "$(dpkg-query -W -f '${db:Status-Status}' "$1" 2>/dev/null)" = installed ]
}

need() {
	local package missing=() sudo=()

	command -v dpkg-query >/dev/null ||
		die "this system has no dpkg; install what these Debian packages hold, and set PG_CONFIG: $*"
	for package in "$@"; do
		is_installed "$package" || missing+=("$package")
	done
	[ ${#missing[@]} -eq 0 ] && return

	if [ "$(id -u)" -ne 0 ]; then
		if ! sudo -n true 2>/dev/null; then
			die "some packages are missing; please run: sudo apt-get install ${missing[*]}"
		fi
		sudo=(sudo -n)
	fi
	note "installing ${missing[*]}"
	apt_install "${missing[@]}"
	# Debian starts these as system services, which no test uses.  Patroni does not start without a configuration.
	for package in etcd-server prometheus; do
		if [[ " ${missing[*]} " == *" $package "* ]]; then
			"${sudo[@]}" invoke-rc.d --quiet "${package%-server}" stop
			"${sudo[@]}" update-rc.d "${package%-server}" disable
		fi
	done
	find_pg_config || true
}

# Runs apt-get with the array "sudo" of need(); says what went wrong if it does.
apt_install() {
	local log
	local apt=("${sudo[@]}" env DEBIAN_FRONTEND=noninteractive apt-get -q -y)

	log=$(mktemp)
	if ! { "${apt[@]}" update && "${apt[@]}" install --no-install-recommends "$@"; } >"$log" 2>&1 </dev/null; then
		tail -n 20 "$log" >&2
		rm -f "$log"
		die "could not install: $*"
	fi
	rm -f "$log"
}

# The files of the source tree, each ended by a zero byte: what git tracks or
# would add; without git everything but what a build or a test run leaves.
source_files() {
	cd "$IDEM_ROOT" || return
	if [ "$(git rev-parse --show-toplevel 2>/dev/null)" = "$(pwd -P)" ]; then
		git ls-files -z --cached --others --exclude-standard |
			while IFS= read -r -d '' file; do
				# What git tracks may be deleted in the work tree.
				if [ -e "$file" ]; then printf '%s\0' "$file"; fi
			done
	else
		find . -name .git -prune -o -name tmp_check -prune -o -name output_iso -prune -o \
			-name results -prune -o -name .deps -prune -o \
			-type f ! -name '*.o' ! -name '*.so' ! -name '*.bc' ! -name idem-kafka ! -name idem-relay -print0
	fi
}

# Says which language a file is in: by its name, or by its first line.
language_of() {
	case $1 in
		*.sh) echo shell ;;
		*.pl | *.pm) echo perl ;;
		*.py) echo python ;;
		*)
			case $(head -c 64 "$1" | head -n 1 | tr -d '\0') in
				'#!'*bash* | '#!/bin/sh'*) echo shell ;;
				'#!'*perl*) echo perl ;;
				'#!'*python*) echo python ;;
			esac
			;;
	esac
}

# Copies the source tree into a folder; later copies keep what was built there.
copy_source() {
	source_files | tar -C "$IDEM_ROOT" --no-recursion --null -T - -cf - |
		tar -C "$1" --no-same-owner -xf -
}

# Copies what was built in one folder into another that has the same sources.
copy_built() {
	(cd "$1" && find . -name '*.o' -print0 -o -name '*.so' -print0) | tar -C "$1" --null -T - -cf - | tar -C "$2" -xf -
}

# Runs a program and returns its status.  SIGINT, SIGTERM and SIGHUP to this shell reach the program
# as SIGTERM, and the shell waits until it has cleaned up.
forward_signals() {
	local child='' status=0 before

	before=$(trap -p INT TERM HUP)
	trap 'kill -TERM "$child" 2>/dev/null || true' INT TERM HUP
	env --default-signal=INT,QUIT "$@" <&0 &
	child=$!
	# a signal ends "wait" early
	while kill -0 "$child" 2>/dev/null; do wait "$child" || true; done
	wait "$child" || status=$?
	trap - INT TERM HUP
	eval "$before"
	return "$status"
}

as_plain_user() {
	local user=postgres base=${TMPDIR:-/tmp} copy status=0 script=$1
	shift

	[ "$(id -u)" -eq 0 ] || return 0
	id "$user" >/dev/null 2>&1 || die "there is no user $user to run a cluster as"
	runuser -u "$user" -- test -w "$base" -a -x "$base" || base=/tmp

	copy=$(mktemp -d "$base/idem.XXXXXX")
	copy_source "$copy"
	chown -R "$user": "$copy"
	# Not the caller's PATH: it may lead into folders that are closed to the user.
	forward_signals setpriv --reuid "$user" --regid "$(id -g "$user")" --init-groups --pdeathsig TERM \
		env --chdir "$copy" HOME="$(getent passwd "$user" | cut -d: -f6)" USER="$user" LOGNAME="$user" TMPDIR="$base" \
		PATH=/usr/sbin:/usr/bin:/sbin:/bin "./$script" "$@" || status=$?

	if [ "$status" -eq 0 ] && [ -z "${IDEM_KEEP:-}" ]; then
		rm -rf "$copy"
	else
		note "${DIM}left for a look: $copy$RESET"
	fi
	exit "$status"
}

# PostgreSQL looks for its library and share folders relative to its
# executables.  So copied executables beside linked folders make an installation
# of our own, without idem.  Sets STAGE_BIN.
stage_server() {
	local dir=$1 bindir folder

	{ find_pg_config && is_pg_config "$PG_CONFIG"; } || die 'there is no PostgreSQL with headers, version 15 or newer; PG_CONFIG may name its pg_config'
	mkdir -p "$dir/build"
	dir=$(cd "$dir" && pwd)
	bindir=$("$PG_CONFIG" --bindir)
	STAGE_BIN=$dir$bindir
	export STAGE_BIN
	if [ ! -x "$STAGE_BIN/postgres" ]; then
		mkdir -p "$STAGE_BIN"
		cp "$bindir"/* "$STAGE_BIN"
		for folder in "$("$PG_CONFIG" --pkglibdir)" "$("$PG_CONFIG" --sharedir)"; do
			mkdir -p "$dir$folder"
			cp -rsf "$folder/." "$dir$folder"
		done
		# An idem that the system has must not shine through.
		find "$dir" -type l \( -name 'idem*.so' -o -name idem-kafka -o -name 'idem*--*.sql' -o -name 'idem*.control' \
			-o -path '*/bitcode/idem*' \) -delete
	fi
}

# Installs idem into such a server, and nothing into the system's.  Builds in a copy of the
# source (DIR/build).  Calling it again brings the folder up to date.
stage() {
	local dir

	stage_server "$1"
	dir=$(cd "$1" && pwd)
	shift
	copy_source "$dir/build" || return
	[ -z "${IDEM_BUILT:-}" ] || copy_built "$IDEM_BUILT" "$dir/build" || return
	make -s -j"$(nproc)" -C "$dir/build" PG_CONFIG="$PG_CONFIG" "$@" || return
	make -s -C "$dir/build" PG_CONFIG="$PG_CONFIG" DESTDIR="$dir" "$@" install
}

# A server without idem.  DIR/build gets idem-plain.sql and idem-relay.
stage_managed() {
	stage_server "$1" && copy_source "$1/build" && make -s -j"$(nproc)" -C "$1/build" idem-plain.sql idem-relay
}

# Where something fetched is, or is to go.  A folder that root filled serves all.
# "stamp" is a file in it that says that it is complete.
cache_folder() {
	local name=$1 stamp=$2 shared=/var/cache/idem/$1

	if [ -n "${IDEM_CACHE:-}" ]; then
		printf '%s\n' "$IDEM_CACHE/$name"
	elif [ -r "$shared/$stamp" ] || [ "$(id -u)" -eq 0 ]; then
		printf '%s\n' "$shared"
	else
		printf '%s\n' "${XDG_CACHE_HOME:-$HOME/.cache}/idem/$name"
	fi
}

# Prints a folder of the cache, which "fetch FOLDER" fills when it is not there.
cached() {
	local folder=$1 stamp=$2
	shift 2

	if [ ! -r "$folder/$stamp" ]; then
		(
			umask 022
			mkdir -p "$folder"
			# Two runs at once: the second waits and finds it done.
			exec 9>"$folder/lock"
			flock 9
			[ -r "$folder/$stamp" ] || { "$@" && touch "$folder/$stamp"; }
		) || return
	fi
	printf '%s\n' "$folder"
}

kafka_folder() { cache_folder "kafka-$KAFKA_VERSION" complete; }
# Maven fetches it.
[ -r "$(kafka_folder)/complete" ] || KAFKA_PACKAGES+=(maven)

kafka_jars() {
	local folder

	folder=$(kafka_folder)
	cached "$folder" complete fetch_kafka "$folder"
}

# What brokers and their clients would make anew each time.  A folder for each JVM and each
# state of test/clients.
kafka_prepared() {
	local state folder

	state=$({ java -version 2>&1 && cat "$IDEM_ROOT"/test/clients/*.java; } | cksum)
	folder=$(cache_folder "kafka-$KAFKA_VERSION-prepared-${state% *}" complete)
	cached "$folder" complete prepare_kafka "$folder"
}

#	clients.jar		the programs of test/clients, compiled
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
	javac -d "$folder/clients" -cp "$jars/*" "$IDEM_ROOT"/test/clients/*.java && jar -cf "$folder/clients.jar" -C "$folder/clients" . || return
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
	[ -e "$folder/classes.jsa" ]
}

debezium_jars() {
	local folder

	folder=$(cache_folder "debezium-$DEBEZIUM_VERSION" complete)
	cached "$folder" complete fetch_debezium "$folder"
}

cloudevents_jars() {
	local folder

	folder=$(cache_folder "cloudevents-$CLOUDEVENTS_VERSION" complete)
	cached "$folder" complete fetch_jars "$folder" "CloudEvents $CLOUDEVENTS_VERSION" \
		"io.cloudevents:cloudevents-kafka:$CLOUDEVENTS_VERSION"
}

# PL/Proxy for the server of the tests; Debian has no package of it without a version.
plproxy_package() {
	need "${PG_PACKAGES[@]}"
	"$PG_CONFIG" --version | sed 's/^PostgreSQL \([0-9]*\).*/postgresql-\1-plproxy/'
}

# The packages that Node takes, unless the machine has it from elsewhere.
node_packages() {
	command -v node >/dev/null || echo nodejs
	command -v npm >/dev/null || echo npm
}

fetch_kafka() {
	fetch_jars "$1" "Apache Kafka $KAFKA_VERSION" "org.apache.kafka:kafka_2.13:$KAFKA_VERSION" \
		"org.apache.kafka:kafka-tools:$KAFKA_VERSION" org.slf4j:slf4j-simple:1.7.36
}

# The versions that are wanted, as the tools of the language read them.
library_versions() {
	case $1 in
		python) printf '%s\n' "${PYTHON_CLIENTS[@]}" && cat "$IDEM_ROOT/examples/fastapi/requirements.txt" ;;
		node) cat "$IDEM_ROOT/examples/express/package.json" ;;
		go) printf '%s\n' "${GO_CLIENTS[@]}" ;;
		maven) cat "$IDEM_ROOT/examples/spring/pom.xml" ;;
		lint) cat "$IDEM_ROOT"/test/lint/{requirements.txt,package.json} ;;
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

install_for_python() {
	library_versions python >"$1/requirements.txt" && /usr/bin/python3 -m venv "$1" &&
		"$1/bin/pip" install --quiet -r "$1/requirements.txt"
}

install_for_node() {
	library_versions node >"$1/package.json" && npm install --silent --no-audit --no-fund --prefix "$1"
}

install_for_lint() {
	/usr/bin/python3 -m venv "$1" && "$1/bin/pip" install --quiet -r "$IDEM_ROOT/test/lint/requirements.txt" &&
		cp "$IDEM_ROOT/test/lint/package.json" "$1" && npm install --silent --no-audit --no-fund --prefix "$1"
}

install_for_go() {
	rm -f "$1/go.mod" && go_in "$1" mod init clients && go_in "$1" get "${GO_CLIENTS[@]}"
}

# A repository with all that a build without a network needs: building a smallest program fetches it.
install_for_maven() {
	library_versions maven >"$1/pom.xml" && mkdir -p "$1/src/main/java" &&
		echo 'class Main { public static void main(String[] arguments) {} }' >"$1/src/main/java/Main.java" &&
		mvn -q -B -f "$1/pom.xml" "-Dmaven.repo.local=$1/repository" package
}

# go_in FOLDER ARGUMENT...	runs Go in the module there, which keeps all that Go leaves
go_in() {
	(cd "$1" && PATH=$PATH:/usr/local/go/bin GOPATH=$1/path GOCACHE=$1/cache GOFLAGS=-modcacherw go "${@:2}")
}

# Debezium's connector and the Kafka Connect that runs it.
fetch_debezium() {
	fetch_jars "$1" "Debezium $DEBEZIUM_VERSION" "org.apache.kafka:connect-runtime:$KAFKA_VERSION" \
		"org.apache.kafka:connect-json:$KAFKA_VERSION" "org.apache.kafka:connect-transforms:$KAFKA_VERSION" \
		"io.debezium:debezium-connector-postgres:$DEBEZIUM_VERSION" \
		"io.debezium:debezium-embedded:$DEBEZIUM_VERSION" org.slf4j:slf4j-simple:1.7.36
}

# fetch_jars FOLDER WHAT ARTIFACT...	artifacts (group:name:version) and all that
#										they need
fetch_jars() {
	local folder=$1 what=$2 artifact group version
	shift 2

	note "fetching $what into $folder"
	{
		cat <<-POM
			<project xmlns="http://maven.apache.org/POM/4.0.0">
			  <modelVersion>4.0.0</modelVersion>
			  <groupId>idem</groupId>
			  <artifactId>jars-for-tests</artifactId>
			  <version>1</version>
			  <dependencies>
		POM
		for artifact in "$@"; do
			IFS=: read -r group artifact version <<<"$artifact"
			printf '    <dependency><groupId>%s</groupId><artifactId>%s</artifactId><version>%s</version></dependency>\n' \
				"$group" "$artifact" "$version"
		done
		printf '  </dependencies>\n</project>\n'
	} >"$folder/pom.xml"
	if ! mvn -q -B -f "$folder/pom.xml" dependency:copy-dependencies \
		-DoutputDirectory="$folder" >"$folder/maven.log" 2>&1 </dev/null; then
		tail -n 20 "$folder/maven.log" >&2
		note "maven could not fetch $what"
		return 1
	fi
}

# A folder for each state of test/hash/peers.
hash_peers_folder() {
	local state

	state=$(cd "$IDEM_ROOT/test/hash/peers" && find . -type f -print0 | sort -z | xargs -0 sha256sum | sha256sum)
	cache_folder "hash-peers-${state:0:12}" "complete-$1"
}

# Packages to run the peers with and, when they are not there yet, to install them
# with; a cargo or an npm from elsewhere will do.
hash_peers_packages() {
	[ "$1" = rust ] || echo nodejs
	[ ! -r "$(hash_peers_folder "$1")/complete-$1" ] || return 0
	# Debian 12's cargo is too old for them; this one is kept up to date.
	command -v cargo >/dev/null || echo cargo-web
	[ "$1" = rust ] || echo python3-pip
	[ "$1" = rust ] || command -v npm >/dev/null || echo npm
}

# All of them, or the one that is written in Rust.
hash_peers() {
	local folder

	folder=$(hash_peers_folder "$1")
	cached "$folder" "complete-$1" fetch_hash_peers "$folder" "$1"
}

fetch_hash_peers() {
	note "fetching other makers of canonical JSON into $1"
	if ! "$IDEM_ROOT/test/hash/peers/install" "$@" >"$1/log" 2>&1 </dev/null; then
		tail -n 20 "$1/log" >&2
		note "could not install them"
		return 1
	fi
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
