# shellcheck shell=bash disable=SC2034 # the list is for needs.sh
# A PostgreSQL that is built with assertions, from Debian's source package of the major version of PG_CONFIG.
#
#	assertions_server		prints its folder, and builds it once (five minutes)

ASSERTIONS_PACKAGES=(bison flex bzip2 libicu-dev libssl-dev zlib1g-dev)

server_major() { "$PG_CONFIG" --version | sed 's/^PostgreSQL \([0-9]*\).*/\1/'; }

assertions_server() {
	local folder

	folder=$(cache_folder "postgresql-$(server_major)-assertions" complete)
	cached "$folder" complete build_assertions_server "$folder"
}

build_assertions_server() {
	local folder=$1

	note "building PostgreSQL with assertions in $folder"
	rm -rf "$folder/source"
	mkdir -p "$folder/source"
	if ! (cd "$folder/source" && fetch_server_source && compile_server "$folder") >"$folder/log" 2>&1 </dev/null; then
		tail -n 20 "$folder/log" >&2
		return 1
	fi
	rm -rf "$folder/source"
}

# Few machines have deb-src lines.  So apt gets sources and lists of its own, for the last repository that has the server's
# package, which is the release's own.
fetch_server_source() {
	local package apt=(apt-get -q -o "Dir::Etc::SourceList=$PWD/sources.list" -o Dir::Etc::SourceParts=/dev/null
		-o "Dir::State::Lists=$PWD/lists" -o "Dir::Cache=$PWD/cache")

	package=postgresql-$(server_major)
	mkdir -p lists/partial cache
	apt-cache madison "$package" | sed -n '$s#.* | \([^ ]*\) \([^ /]*\)/\([^ ]*\) .*#deb-src \1 \2 \3#p' >sources.list &&
		"${apt[@]}" update && "${apt[@]}" source --download-only "$package" &&
		tar --strip-components 1 -xf "$package"_*.orig.tar.*
}

# PostgreSQL 15 is no C23.
compile_server() {
	./configure --prefix "$1" --enable-cassert --enable-debug --with-icu --with-openssl --without-readline \
		CFLAGS='-Og -std=gnu17' &&
		make -s -j"$(nproc)" world-bin && make -s install-world-bin
}
