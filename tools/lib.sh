# shellcheck shell=bash
# Shell functions that the tests, the examples and the packaging share.  Source this file from bash; it
# sources the others of its folder.  What the demo calls also has to work in bash 3.2, and without GNU's tools.
#
# Settings from outside: PG_CONFIG (find_pg_config sets it otherwise), IDEM_CACHE (folder
# for Kafka's jars and others), IDEM_KEEP=1 (keep the copy that as_plain_user makes), IDEM_BUILT
# (a folder where the same sources were built: stage takes over what came of that), TMPDIR,
# NO_COLOR.

IDEM_ROOT=$(cd "$(dirname "${BASH_SOURCE[0]}")/.." && pwd)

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

# Runs a program and returns its status.  SIGINT, SIGTERM and SIGHUP to this shell reach the program
# as SIGTERM, and the shell waits until it has cleaned up.
forward_signals() {
	local child='' status=0 before defaults=--default-signal=INT,QUIT

	# A background job ignores these signals.  Only GNU's env can undo that; the demo and the lab set their own handlers.
	env "$defaults" true 2>/dev/null || defaults=--
	before=$(trap -p INT TERM HUP)
	trap 'kill -TERM "$child" 2>/dev/null || true' INT TERM HUP
	env "$defaults" "$@" <&0 &
	child=$!
	# a signal ends "wait" early
	while kill -0 "$child" 2>/dev/null; do wait "$child" || true; done
	wait "$child" || status=$?
	trap - INT TERM HUP
	eval "$before"
	return "$status"
}

# shellcheck source=packages.sh
. "$IDEM_ROOT/tools/packages.sh"
# shellcheck source=languages.sh
. "$IDEM_ROOT/tools/languages.sh"
# shellcheck source=staging.sh
. "$IDEM_ROOT/tools/staging.sh"
# shellcheck source=caches.sh
. "$IDEM_ROOT/tools/caches.sh"
