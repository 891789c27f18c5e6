# shellcheck shell=bash
# Copies of the source tree, and servers of our own.
#
#	as_plain_user SCRIPT...	a cluster refuses to start as root: runs SCRIPT in a
#							copy of the tree as user postgres, and exits with its
#							status; does nothing for any other user
#	stage DIR [MAKE ARGS]	a PostgreSQL of our own in DIR, with idem in it

# The files of the source tree, each ended by a zero byte: what git tracks or
# would add; without git everything but what a build or a test run leaves.
source_files() {
	cd "$IDEM_ROOT" || return
	if [ "$(git rev-parse --show-toplevel 2>/dev/null)" = "$(pwd -P)" ]; then
		git ls-files -z --cached --others --exclude-standard |
			while IFS= read -r -d '' file; do
				# What git tracks may be deleted in the work tree.
				if [ -e "$file" ]; then printf '%s\0' "$file"; fi
			done
	else
		find . -name .git -prune -o -name tmp_check -prune -o -name output_iso -prune -o \
			-name results -prune -o -name .deps -prune -o \
			-type f ! -name '*.o' ! -name '*.so' ! -name '*.bc' ! -name idem-kafka ! -name idem-relay ! -name idem-audit -print0
	fi
}

# Copies the source tree into a folder; later copies keep what was built there.
copy_source() {
	source_files | tar -C "$IDEM_ROOT" --no-recursion --null -T - -cf - |
		tar -C "$1" --no-same-owner -xf -
}

# Copies what was built in one folder into another that has the same sources.
copy_built() {
	(cd "$1" && find . -name '*.o' -print0 -o -name '*.so' -print0) | tar -C "$1" --null -T - -cf - | tar -C "$2" -xf -
}

as_plain_user() {
	local user=postgres base=${TMPDIR:-/tmp} copy status=0 script=$1
	shift

	[ "$(id -u)" -eq 0 ] || return 0
	id "$user" >/dev/null 2>&1 || die "there is no user $user to run a cluster as"
	runuser -u "$user" -- test -w "$base" -a -x "$base" || base=/tmp

	copy=$(mktemp -d "$base/idem.XXXXXX")
	copy_source "$copy"
	chown -R "$user": "$copy"
	forward_signals setpriv --reuid "$user" --regid "$(id -g "$user")" --init-groups --pdeathsig TERM \
		env --chdir "$copy" HOME="$(getent passwd "$user" | cut -d: -f6)" USER="$user" LOGNAME="$user" TMPDIR="$base" \
		PATH="$(path_open_to "$user")" "./$script" "$@" || status=$?

	if [ "$status" -eq 0 ] && [ -z "${IDEM_KEEP:-}" ] && [ ! -d "$copy/tmp_check/coverage" ]; then
		rm -rf "$copy"
	else
		note "${DIM}left for a look: $copy$RESET"
	fi
	exit "$status"
}

# Prints PATH without the folders that are closed to a user, such as those in root's home.
path_open_to() {
	local folder folders path=

	IFS=: read -r -a folders <<<"$PATH"
	for folder in "${folders[@]}"; do
		if runuser -u "$1" -- test -x "$folder"; then path+=$folder:; fi
	done
	printf '%s\n' "${path%:}"
}

# Makes the folders of one tree in another, with a link to each file.
link_tree() {
	local from=$1 to=$2 entry files=()

	mkdir -p "$to"
	for entry in "$from"/*; do
		if [ -d "$entry" ] && [ ! -L "$entry" ]; then
			link_tree "$entry" "$to/${entry##*/}" || return
		elif [ -e "$entry" ]; then
			files+=("$entry")
		fi
	done
	[ ${#files[@]} -eq 0 ] || ln -sf "${files[@]}" "$to"
}

cores() { nproc 2>/dev/null || getconf _NPROCESSORS_ONLN; }

# PostgreSQL looks for its library and share folders relative to its
# executables.  So copied executables beside linked folders make an installation
# of our own, without idem.  Sets STAGE_BIN.
stage_server() {
	local dir=$1 bindir program folder

	{ find_pg_config && is_pg_config "$PG_CONFIG"; } || die 'there is no PostgreSQL with headers, version 15 or newer; PG_CONFIG may name its pg_config'
	mkdir -p "$dir/build"
	dir=$(cd "$dir" && pwd)
	bindir=$("$PG_CONFIG" --bindir)
	STAGE_BIN=$dir$bindir
	export STAGE_BIN
	if [ ! -x "$STAGE_BIN/postgres" ]; then
		mkdir -p "$STAGE_BIN"
		# By name, since the folder may be /usr/bin.
		for program in "$bindir"/{postgres,initdb,psql,pgbench,pg_*,{create,drop}{db,user},{cluster,reindex,vacuum}db}; do
			[ ! -e "$program" ] || cp "$program" "$STAGE_BIN"
		done
		for folder in "$("$PG_CONFIG" --pkglibdir)" "$("$PG_CONFIG" --sharedir)"; do
			link_tree "$folder" "$dir$folder"
		done
		# An idem that the system has must not shine through.
		find "$dir" -type l \( -name 'idem*.so' -o -name 'idem*.dylib' -o -name idem-kafka -o -name 'idem*--*.sql' \
			-o -name 'idem*.control' -o -path '*/bitcode/idem*' \) -exec rm {} +
	fi
}

# Installs idem into such a server, and nothing into the system's.  Builds in a copy of the
# source (DIR/build).  Calling it again brings the folder up to date.
stage() {
	local dir

	stage_server "$1"
	dir=$(cd "$1" && pwd)
	shift
	copy_source "$dir/build" || return
	[ -z "${IDEM_BUILT:-}" ] || copy_built "$IDEM_BUILT" "$dir/build" || return
	make -s -j"$(cores)" -C "$dir/build" PG_CONFIG="$PG_CONFIG" "$@" || return
	make -s -C "$dir/build" PG_CONFIG="$PG_CONFIG" DESTDIR="$dir" "$@" install
}

# A server without idem.  DIR/build gets idem-plain.sql and idem-relay.
stage_managed() {
	stage_server "$1" && copy_source "$1/build" && make -s -j"$(cores)" -C "$1/build" idem-plain.sql idem-relay
}
