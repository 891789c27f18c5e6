# shellcheck shell=bash
# What examples/demo, lab and start run on.  Source it after tools/lib.sh.  It works in bash 3.2, which macOS has.
#
#	require [kafka]		finds PostgreSQL, librdkafka, Python and the rest, with "kafka" also Java, and sets
#						PG_CONFIG and PYTHON.  It installs missing packages with apt, and otherwise names what is missing
#	require_tools_of EXAMPLE	the same for what builds a framework's example; call it after require

require() {
	local kafka=${1:-} missing=()

	if has_apt; then
		refuse_old_librdkafka
		need_languages python ${kafka:+java}
		look_for_requirements "$kafka"
		# Root goes on as user postgres, who may not be able to reach what root has found.
		if [ ${#missing[@]} -gt 0 ] || [ "$(id -u)" -eq 0 ]; then
			need ${PG_PACKAGES[@]+"${PG_PACKAGES[@]}"} "${BUILD_PACKAGES[@]}" "${DEMO_PACKAGES[@]}" libpq-dev ${kafka:+"${KAFKA_PACKAGES[@]}"}
		fi
	else
		[ "$(id -u)" -ne 0 ] || die 'PostgreSQL does not run as root; please run this as another user'
		look_for_requirements "$kafka"
		if [ ${#missing[@]} -gt 0 ]; then
			explain_missing "$kafka" "${missing[@]}" >&2
			exit 1
		fi
	fi
	"$IDEM_ROOT/bgworker/check-librdkafka" || exit
	# shellcheck disable=SC2034 # it is for those who source this file
	PYTHON=$(python_environment)/bin/python || exit
}

require_tools_of() {
	command -v curl >/dev/null || install_or_name curl curl
	case $1 in
		express) need_languages node ;;
		spring) need_languages java maven ;;
	esac
}

# install_or_name WHAT DEBIAN_PACKAGE
install_or_name() {
	has_apt || die "This system lacks $1."
	need "$2"
}

# Before anything is installed: the one that pkg-config finds, or else the one that apt would install.
refuse_old_librdkafka() {
	local version

	version=$(pkg-config --modversion rdkafka 2>/dev/null ||
		apt-cache show --no-all-versions librdkafka-dev 2>/dev/null | sed -n 's/^Version: \([0-9.]*\).*/\1/p') || true
	[ -z "$version" ] || "$IDEM_ROOT/bgworker/check-librdkafka" "$version" || exit
}

# Adds to the array "missing" of require().
look_for_requirements() {
	local kafka=$1 program

	for program in cc make pkg-config perl ps; do
		command -v "$program" >/dev/null || missing+=("$program")
	done
	if find_pg_config && is_pg_config "$PG_CONFIG"; then
		[ -e "$("$PG_CONFIG" --sharedir)/extension/pgcrypto.control" ] || missing+=("PostgreSQL's extension pgcrypto")
		# Homebrew keeps libpq with the server, where pkg-config does not look.
		pkg-config --exists libpq 2>/dev/null ||
			PKG_CONFIG_PATH=${PKG_CONFIG_PATH:+$PKG_CONFIG_PATH:}$("$PG_CONFIG" --libdir)/pkgconfig
		export PKG_CONFIG_PATH
	else
		missing+=('PostgreSQL 15 or later, with its headers, and its pg_config in PATH or PG_CONFIG')
	fi
	pkg-config --exists libpq 2>/dev/null || missing+=('libpq, with its headers')
	pkg-config --exists rdkafka 2>/dev/null || missing+=('librdkafka, with its headers')
	has_python || missing+=("$(name_of_language python)")
	if [ -n "$kafka" ]; then
		has_java || missing+=("$(name_of_language java)")
		[ -r "$(kafka_folder)/complete" ] || has_maven || missing+=("$(name_of_language maven)")
	fi
}

# explain_missing KAFKA WHAT...
explain_missing() {
	local kafka=$1
	shift

	echo "${RED}This system lacks:$RESET"
	printf '  - %s\n' "$@"
	cat <<-TEXT

		With Homebrew:
		  brew install pkgconf postgresql@18 librdkafka python@$PYTHON_VERSION${kafka:+ maven}
		  export PATH=\$(brew --prefix postgresql@18)/bin:${kafka:+\$(brew --prefix openjdk)/bin:}\$PATH

		On Fedora:
		  sudo dnf install gcc make perl procps-ng redhat-rpm-config postgresql-server postgresql-server-devel postgresql-contrib librdkafka-devel python$PYTHON_VERSION${kafka:+ maven}

		For other systems, "Install the tools" in docs/tutorial.md has a command for conda-forge.
	TEXT
}
