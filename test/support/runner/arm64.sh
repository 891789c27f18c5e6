# shellcheck shell=bash disable=SC2034 # the variables are for needs.sh
# Debian's arm64 PostgreSQL under qemu-user, of the major version of PG_CONFIG.  Its packages are only unpacked into the
# cache, so the machine gets neither a binfmt handler nor another architecture in dpkg.
#
#	arm64_system			prints its folder, and fetches it once
#	use_arm64				gives this part that server, with a cross-compiled idem

ARM64_PACKAGES=(qemu-user gcc-aarch64-linux-gnu libc6-dev-arm64-cross)

arm64_system() {
	local folder

	folder=$(cache_folder "postgresql-$(server_major)-arm64" complete)
	cached "$folder" complete fetch_arm64_system "$folder"
}

fetch_arm64_system() {
	local folder=$1

	note "fetching PostgreSQL for arm64 into $folder"
	rm -rf "$folder/apt" "$folder/root"
	mkdir -p "$folder/apt" "$folder/root"
	if ! (cd "$folder/apt" && download_arm64 && unpack_arm64 "$folder/root") >"$folder/log" 2>&1 </dev/null; then
		tail -n 20 "$folder/log" >&2
		return 1
	fi
	rm -rf "$folder/apt"
}

# With lists and a status of its own, apt resolves the dependencies for an empty arm64 machine.  Those of the server's
# headers are left out, since they are compilers.
download_arm64() {
	local apt=(apt-get -q -o APT::Architecture=arm64 -o APT::Architectures=arm64 -o "Dir::Cache=$PWD"
		-o "Dir::State::Lists=$PWD/lists" -o "Dir::State::status=$PWD/status")

	mkdir -p lists/partial archives/partial && touch status &&
		"${apt[@]}" update &&
		"${apt[@]}" install --download-only --no-install-recommends --yes \
			"postgresql-$(server_major)" libc6-dev libkrb5-dev libpq-dev librdkafka-dev &&
		env --chdir archives "${apt[@]}" download "postgresql-server-dev-$(server_major)"
}

unpack_arm64() {
	local root=$1 server package link program

	server=/usr/lib/postgresql/$(server_major)
	# From Debian 13 on, the loader is in /usr/lib only.
	mkdir -p "$root/usr/lib" && ln -s usr/lib "$root/lib" || return
	for package in archives/*.deb; do
		dpkg-deb --fsys-tarfile "$package" | tar -x --keep-directory-symlink -C "$root" || return
	done
	while read -r link; do
		ln -sfn "$root$(readlink "$link")" "$link" || return
	done < <(find "$root/usr/lib" -type l -lname '/*')
	# qemu looks for each absolute path here first, so these would hide the machine's own.
	rm -rf "${root:?}"/{etc,tmp,var}
	# JIT would take minutes.
	rm -f "$root$server/lib/llvmjit.so"

	# Only the server is emulated.  Its clients and the test drivers are the machine's own, which is much faster.
	cp -R "$server/lib/pgxs/src/test" "$root$server/lib/pgxs/src" || return
	for program in "$server"/bin/*; do
		case ${program##*/} in
			postgres | initdb | pg_config) emulate "$root" "$root$program" ;;
			*) cp --remove-destination "$program" "$root$program" ;;
		esac || return
	done
}

# Replaces an arm64 program with a script that runs it.  The script passes on its own name, by which a staged copy of
# the server finds its folders.  qemu's default CPU has pointer authentication, which is slow to emulate.
emulate() {
	local root=$1 program=$2

	mv "$program" "$program.arm64" || return
	cat >"$program" <<-SCRIPT
		#!/bin/sh
		exec qemu-aarch64 -cpu neoverse-n1 -L "$root" -0 "\$0" "$program.arm64" "\$@"
	SCRIPT
	chmod +x "$program"
}

# Makes the builds that the parts would make themselves, and lets the relays' programs run.
build_for_arm64() {
	local root=$1
	local -x MAKEFLAGS="CC=aarch64-linux-gnu-gcc\\ --sysroot=$root"
	local -x PKG_CONFIG_SYSROOT_DIR=$root PKG_CONFIG_LIBDIR=$root/usr/lib/aarch64-linux-gnu/pkgconfig

	shipped_build && test_build && once relay build_relay &&
		emulate "$root" "$WORK/test$("$PG_CONFIG" --pkglibdir)/idem-kafka" &&
		emulate "$root" "$WORK/relay/bgworker/standalone/build/idem-kafka" &&
		emulate "$root" "$WORK/relay/bgworker/standalone/build/idem-relay"
}

use_arm64() {
	local root

	root=$(arm64_system)/root
	use_other_server arm64 "$root/usr/lib/postgresql/$(server_major)/bin/pg_config"
	once programs build_for_arm64 "$root"
}
