# shellcheck shell=bash
# PostgreSQL and librdkafka from conda-forge, which has newer ones than Debian.
#
#	conda_server MAJOR		prints their prefix, and fetches them once
#	runs_on_conda PART		whether a part takes that server, if there is one

conda_server() {
	local folder prefix

	folder=$(cache_folder "conda-postgresql-$1" complete)
	# A copy of its programs finds its own folders only if the prefix is as long as the one they were built with.
	prefix=$(printf '%-255s' "$folder/server" | tr ' ' _)
	cached "$folder" complete fetch_conda_server "$1" "$prefix" >/dev/null || return
	echo "$prefix"
}

fetch_conda_server() {
	local major=$1 prefix=$2

	note "fetching PostgreSQL $major and librdkafka from conda-forge"
	rm -rf "$prefix"
	micromamba create --yes --quiet --prefix "$prefix" --override-channels --channel conda-forge \
		"postgresql=$major" librdkafka >&2 </dev/null || return
	# The system's compiler takes the place of conda-forge's.  Its C library has the contents of xlocale.h in locale.h.
	sed -i 's/^CC = .*/CC = gcc/' "$prefix/lib/pgxs/src/Makefile.global" &&
		echo '#include <locale.h>' >"$prefix/include/server/xlocale.h" &&
		# Each staged server would link to each of these files.
		rm -rf "$prefix"/share/{doc,locale,man}
}

runs_on_conda() { has_server "$1" && is_like_ci "$1" && ! part_needs "$1" system_server; }
