# shellcheck shell=bash disable=SC2034 # the lists are for those who source this file
# Debian's packages.
#
#	need PACKAGE...			installs those that are missing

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
	done < <(type -P pg_config || true; printf '%s\n' /usr/lib/postgresql/*/bin/pg_config | sort -t / -k 5,5nr)
	return 1
}

# The server of the distribution where there is none.
PG_PACKAGES=()
find_pg_config || PG_PACKAGES=(postgresql postgresql-server-dev-all)

# What it takes to build idem, on top of PG_PACKAGES.
BUILD_PACKAGES=(build-essential pkg-config librdkafka-dev)
# What it takes to look into Apache Kafka.
KAFKA_PACKAGES=(kafkacat openssl)
# What it takes to run the worked examples, and to fetch their libraries.
DEMO_PACKAGES=(ca-certificates procps)

has_apt() { command -v apt-get >/dev/null && command -v dpkg-query >/dev/null; }

# A package counts as there only when it is fully installed, not merely known.
is_installed() {
	[ "$(dpkg-query -W -f '${db:Status-Status}' "$1" 2>/dev/null)" = installed ]
}

need() {
	local package missing=() sudo=()

	has_apt || die "this runs only on Debian and Ubuntu, since it needs their packages: $*"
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
