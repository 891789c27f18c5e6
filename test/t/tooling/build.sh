# shellcheck shell=bash
# Both builds are free of warnings.  The shipped one has no test points, and exports only what the server looks up.
#
# needs: slow
# forms: extension

# Any other name that a library exports could take the place of another extension's.  A SQL function has a pg_finfo_.
only_entry_points() {
	local folder others

	folder=$WORK/shipped$("$PG_CONFIG" --pkglibdir)
	others=$(nm --dynamic --defined-only "$folder/idem.so" "$folder/idem_relay.so" |
		awk 'NF == 3 { sub(/^pg_finfo_/, "", $3); print $3 }' | LC_ALL=C sort | uniq -u | paste -sd ' ')
	echo "exported besides the SQL functions and Pg_magic_func: $others"
	[ "$others" = '_PG_init launcher_main relay_main sweep_main' ]
}

# Names of all test points, from the sources.
test_points() {
	grep -rhoE '(IDEM_TEST_POINT|idem_test_point)\("[a-z-]+"\)' --include='*.c' src bgworker |
		sed 's/.*("\(.*\)").*/\1/' | sort -u
}

# The shipped libraries hold neither a name of a test point nor a symbol of the
# machinery; the test build's do, which shows that this looks in the right way.
no_test_points() {
	local point library strings folder bad=0

	folder=$("$PG_CONFIG" --pkglibdir)
	[ "$(test_points | wc -l)" -gt 0 ]
	for point in $(test_points) idem.test_points; do
		strings=$(strings -a "$WORK/test$folder/"idem*.so)
		if ! grep -qF "$point" <<<"$strings"; then
			echo "the test build has no test point $point"
			bad=1
		fi
		strings=$(strings -a "$WORK/shipped$folder/"idem*.so)
		if grep -F "$point" <<<"$strings"; then
			echo "the shipped build has the test point $point"
			bad=1
		fi
	done
	for library in "$WORK/shipped$folder/"idem*.so; do
		if nm "$library" | grep idem_test; then
			echo "$library has symbols of the test build"
			bad=1
		fi
	done
	if [ "$(nm "$WORK/test$folder/idem.so" | grep -c idem_test)" -eq 0 ]; then
		echo 'the test build has no symbols of the test points'
		bad=1
	fi
	return "$bad"
}

shipped_build
test_build
if grep -i 'warning' "$WORK/shipped.log" "$WORK/test.log"; then
	die 'the build is not free of warnings'
fi
no_test_points
only_entry_points
tell "2 builds, 0 warnings, $(test_points | wc -l) test points in the test build only"
