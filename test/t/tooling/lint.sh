# shellcheck shell=bash
# The linters, mypy and the formatters.  The usual run checks the files that have changed since the last release, and
# the long one all that are not in test/checks/lint/exempt.
#
# needs: linters slow
# release: long

if [ -z "${IDEM_LONG:-}" ] && released=$(last_release_source); then
	export IDEM_CHANGED=$OUTPUT/changed
	while IFS= read -r -d '' file; do
		cmp -s "$file" "$released/$file" || echo "${file#./}"
	done < <(source_files) >"$IDEM_CHANGED"
fi
test/checks/lint/run
tell_last_line
