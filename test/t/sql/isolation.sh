# shellcheck shell=bash
# Races between sessions: the specs of test/isolation, with the same expected output in both forms.
#
# forms: extension plain

start_server
if [ -z "${IDEM_PLAIN:-}" ]; then
	installcheck REGRESS=
else
	cp -R test/isolation/{specs,expected} "$OUTPUT"
	sed -i '/CREATE EXTENSION/d' "$OUTPUT"/specs/*.spec
	mapfile -t specs < <(basename -s .spec "$OUTPUT"/specs/*.spec)
	if ! "$(server_tests)/isolation/pg_isolation_regress" --bindir="$STAGE_BIN" --use-existing --dbname=postgres \
		--inputdir="$OUTPUT" --outputdir="$OUTPUT" "${specs[@]}"; then
		cat "$OUTPUT/regression.diffs"
		exit 1
	fi
fi
count_passed specs
