# shellcheck shell=bash disable=SC2034 # the variables are for the tests
# The servers and programs that tests run on.  Each is built once in a run, by the first part that needs it.
#
#	shipped_build, test_build	a staged server with that build of idem
#	plain_build					one without idem; PLAIN_SQL is the file that installs it
#	start_server				starts one of the chosen form for this part, and names it in PGHOST and PGPORT
#	use_audit					sets IDEM_AUDIT to a build of idem-audit
#	use_other_server NAME PG_CONFIG
#								gives this part another PostgreSQL, with builds and clusters of its own
#
# The builds set STAGE_BIN to the folder of the server's programs, and STAGE_BUILD to the one where idem was built.

# Does something once in a run: the first part that needs it has it done, the others wait.
once() {
	local name=$1
	shift

	(
		flock 9
		[ -e "$WORK/$name.done" ] || { "$@" && touch "$WORK/$name.done"; }
	) 9>"$WORK/$name.lock"
}

# staged NAME ARGUMENT...	the arguments are for make, whose output is in $WORK/NAME.log
staged() {
	local name=$1
	shift

	once "$name" build "$name" "$@"
	STAGE_BIN=$WORK/$name$("$PG_CONFIG" --bindir)
	STAGE_BUILD=$WORK/$name/build
}

# One build runs at a time, so that the second finds most of its files in ccache.
build() {
	local name=$1
	shift

	exec 8>"$WORK/compiler.lock"
	flock 8
	if [ -e "$LOGS/no-build" ] || ! stage "$WORK/$name" "$@" >"$WORK/$name.log" 2>&1; then
		touch "$LOGS/no-build"
		cat "$WORK/$name.log"
		return 1
	fi
	replace_initdb
}

# All clusters of a run begin with the same files: initdb makes them once, and whoever calls
# it in a staged server gets a copy.
replace_initdb() {
	once cluster "$STAGE_BIN/initdb" -D "$WORK/cluster" -A trust -N -E UTF8 --locale=C.UTF-8 >/dev/null
	cat >"$STAGE_BIN/initdb" <<-SCRIPT
		#!/bin/sh
		# initdb ... -D FOLDER ..., or --pgdata FOLDER; pg_upgrade asks for the version
		[ "\$1" != -V ] || exec "$("$PG_CONFIG" --bindir)/initdb" -V
		until [ "\$1" = -D ] || [ "\$1" = --pgdata ]; do shift; done
		exec cp -RT --preserve=mode "$WORK/cluster" "\$2"
	SCRIPT
}

shipped_build() { staged shipped COPT=-Werror; }
test_build() { staged test IDEM_TEST=1 COPT=-Werror; }

plain_build() {
	STAGE_BIN=$WORK/plain$("$PG_CONFIG" --bindir)
	STAGE_BUILD=$WORK/plain/build
	PLAIN_SQL=$STAGE_BUILD/idem-plain.sql
	once plain stage_plain
}

stage_plain() {
	stage_server "$WORK/plain" && replace_initdb && copy_source "$STAGE_BUILD" &&
		make -s -C "$STAGE_BUILD" PG_CONFIG=none CC=none idem-plain.sql
}

# The test build of idem-relay.
build_relay() {
	mkdir -p "$WORK/relay" && copy_source "$WORK/relay" &&
		make -s -j"$(nproc)" -C "$WORK/relay" PG_CONFIG=none IDEM_TEST=1 CFLAGS=-Og COPT=-Werror idem-relay
}

build_audit() {
	mkdir -p "$WORK/audit" && copy_source "$WORK/audit" &&
		make -s -C "$WORK/audit" PG_CONFIG=none COPT=-Werror idem-audit
}

use_audit() {
	once audit build_audit
	export IDEM_AUDIT=$WORK/audit/idem-audit
}

use_other_server() {
	export PG_CONFIG=$2
	WORK=$WORK/$1
	mkdir -p "$WORK"
}

# The folder of the server's pg_regress, isolationtester and Perl modules.
server_tests() { echo "$(dirname "$("$PG_CONFIG" --pgxs)")/../test"; }

# In the plain form, PGUSER is no superuser; it owns the database postgres, and installs idem there.
start_server() {
	if [ -z "${IDEM_PLAIN:-}" ]; then
		shipped_build
		start_cluster extension
		return
	fi
	plain_build
	start_cluster plain
	"$STAGE_BIN/psql" -Xq -v ON_ERROR_STOP=1 -d postgres \
		-c 'CREATE ROLE idem_owner LOGIN CREATEDB CREATEROLE' -c 'ALTER DATABASE postgres OWNER TO idem_owner'
	export PGUSER=idem_owner
	"$STAGE_BIN/psql" -Xq -v ON_ERROR_STOP=1 -d postgres -f "$PLAIN_SQL" -f test/support/plain/settings.sql
}

# start_cluster NAME	it has stock settings and preloads nothing, so a developer's "make installcheck" sees the same
start_cluster() {
	local name=$1

	PGHOST=$(mktemp -d)
	PGPORT=$(free_port)
	PGDATA=$(mktemp -d)
	SERVER_LOG=$OUTPUT/$name-server.log
	export PGHOST PGPORT
	"$STAGE_BIN/initdb" -D "$PGDATA"
	cat >>"$PGDATA/postgresql.conf" <<-CONF
		autovacuum = off
		listen_addresses = ''
		unix_socket_directories = '$PGHOST'
		port = $PGPORT
		max_prepared_transactions = ${PREPARED_TRANSACTIONS:-10}
	CONF
	trap stop_server EXIT
	[ -z "${IDEM_COVERAGE:-}" ] || profile_server "$name"
	"$STAGE_BIN/pg_ctl" -D "$PGDATA" -w -l "$SERVER_LOG" start
}

stop_server() { "$STAGE_BIN/pg_ctl" -D "$PGDATA" -m fast stop; }
