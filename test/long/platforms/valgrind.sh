# shellcheck shell=bash
# The SQL functions and a published event under Valgrind: no error is in code of ours.
#
# needs: kafka valgrind slow
# forms: extension

# A server whose processes all run under Valgrind: its program is a script that
# starts the real one, but not where that only makes a cluster.
valgrind_build() {
	staged valgrind IDEM_TEST=1 COPT=-Werror
	[ -e "$STAGE_BIN/postgres.real" ] || mv "$STAGE_BIN/postgres" "$STAGE_BIN/postgres.real"
	mkdir -p "$WORK/valgrind-reports"
	cat >"$STAGE_BIN/postgres" <<-SCRIPT
		#!/bin/sh
		real=\$(dirname "\$0")/postgres.real
		case " \$* " in
			*" --boot "* | *" --single "* | *" -V "* | *" --version "* | *" -C "*) exec "\$real" "\$@" ;;
		esac
		exec valgrind --quiet --error-limit=no --num-callers=40 --fullpath-after= \\
			--suppressions=$IDEM_ROOT/test/support/runner/valgrind.supp \\
			--log-file=$WORK/valgrind-reports/%p "\$real" "\$@"
	SCRIPT
	chmod +x "$STAGE_BIN/postgres"
}

# Reports with a function of ours on the stack, which is one that was compiled in tmp_check; how many processes
# were watched.
valgrind_reports() {
	local reports=("$WORK"/valgrind-reports/*)

	[ ${#reports[@]} -gt 10 ] || { echo "only ${#reports[@]} processes ran under Valgrind"; return 1; }
	if sed 's/^==[0-9]*== //' "${reports[@]}" |
		perl -00 -ne 'print if m{ \(.*/tmp_check/.*\.c:\d+\)| \(in .*idem\w*\.so\)}' | grep .; then
		return 1
	fi
	tell "${#reports[@]} processes, no report"
}

valgrind_build
start_cluster valgrind
# Not canonical, whose many documents would take an hour; test/random/fuzz has the same code.  Answers that count
# seconds differ on a server so slow, so it is for sql/regress to say what they are.
make -C "$STAGE_BUILD" PG_CONFIG="$PG_CONFIG" bindir="$STAGE_BIN" ISOLATION= installcheck \
	REGRESS='also_accept inbox key outbox record record_many record_owner record_stale record_sweep uuid7' || true
[ "$(grep -cE '^test |^ok |^not ok ' "$LOG")" -ge 10 ]
if grep 'was terminated by signal' "$SERVER_LOG"; then exit 1; fi
stop_server
trap - EXIT
run_tap_on test/t/outbox/001_publish.pl
valgrind_reports
