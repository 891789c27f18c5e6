# shellcheck shell=bash disable=SC2034 # USUAL is for schedule.sh
# Reads the table test/parts.  Source it from test/run, which describes the suites.
#
#	parts_of NAME			prints the parts that a name of the command line stands for
#	rows_of NAME			the same, but for an area also the parts that it does not run
#	needs_of PART...		prints what they need, a word a line
#	long_groups				prints the groups of long
#	runs_alone PART			whether it needs the machine for itself
#	list_parts PART...		prints their rows, with what each checks

declare -a PARTS=()
declare -A WHERE=() USUAL=() AREA=() NEEDS=()

read_parts() {
	local part where seconds area needs

	while read -r part where seconds area needs; do
		PARTS+=("$part")
		WHERE[$part]=$where USUAL[$part]=${seconds#\~} AREA[$part]=$area NEEDS[$part]=$needs
	done < <(grep '^[^#]' "$IDEM_ROOT/test/parts")
}

areas() { printf '%s\n' "${AREA[@]}" | sort -u; }
long_groups() { printf '%s\n' "${WHERE[@]}" | grep '^long-' | sort -u; }

# Long forms measure time, except in these groups.  There, only Java's conformance does: its service must restart
# within a lease.  The short form of a TAP file measures no time, whatever its group is.
runs_alone() {
	[[ $1 != tap:* ]] || return 1
	case ${WHERE[$1]:-$1} in
		long-assertions | long-java-node | long-newest | long-plain | long-python | long-zookeeper)
			[[ $1 == *conformance:*-boot* ]]
			;;
		long* | soak) true ;;
		*) false ;;
	esac
}

# The rows of the same test in other forms: plain:006_dump has no row, but tap:006_dump has.
other_forms() {
	local part test=${1##*:}

	for part in "${PARTS[@]}"; do
		if [[ $part == *[:-]"${test#plain-}" && ! $part =~ ^(arm64|assertions|newest|zookeeper): ]]; then echo "$part"; fi
	done
}

# Whether a part is one file of test/sql in a form that has a row, such as regress:inbox or plain:regress:inbox.
is_sql_file() { [[ $1 =~ ^(.+:)?regress:[^:]*$ && -n ${WHERE[${1%:*}]:-} ]]; }

check_sql_file() {
	local name=${1##*:}

	[[ $name != */* && -f $IDEM_ROOT/test/sql/$name.sql ]] || die "there is no test/sql/$name.sql"
	if [[ $1 == *plain:* ]] && grep -qx "${name}[[:space:]]*skip" "$IDEM_ROOT/test/support/plain/differences"; then
		die "test/sql/$name.sql does not run on the plain SQL install; test/support/plain/differences says why"
	fi
}

# A name is that of a part, of a place in the column WHERE, or of a suite, which stands for all of its rows.  An area
# stands for those of its rows that "all" has.
parts_of() {
	local name=$1 part found=()

	case $name in
		all) parts_of quick && parts_of rest; return ;;
		long) for part in $(long_groups); do parts_of "$part"; done; return ;;
	esac
	if is_sql_file "$name"; then
		check_sql_file "$name"
		echo "$name"
		return
	elif [ -n "${WHERE[$name]:-}" ]; then
		echo "$name"
		return
	fi
	for part in "${PARTS[@]}"; do
		if [[ ${WHERE[$part]} == "$name" || $part == "$name":* ]]; then found+=("$part"); fi
		if [[ ${AREA[$part]} == "$name" && ${WHERE[$part]} =~ ^(quick|rest)$ ]]; then found+=("$part"); fi
	done
	if [ ${#found[@]} -gt 0 ]; then
		printf '%s\n' "${found[@]}"
	elif [[ $name =~ ^(debian|majors): ]] || { describe "${name%%:*}" >/dev/null && [ -n "$(other_forms "$name")" ]; }; then
		echo "$name"
	else
		die "test/parts has no $name; see ./test/run --list"
	fi
}

rows_of() {
	local part

	for part in "${PARTS[@]}"; do
		if [ "${AREA[$part]}" = "$1" ]; then echo "$part"; fi
	done | grep . || parts_of "$1"
}

# A part without a row needs what its suite and its other forms need.
needs_of() {
	local part row

	for part in "$@"; do
		if [ -n "${WHERE[$part]:-}" ]; then
			echo "${NEEDS[$part]}"
		elif is_sql_file "$part"; then
			echo "${NEEDS[${part%:*}]}"
		else
			for row in "${part%%:*}" $(other_forms "$part"); do echo "${NEEDS[$row]:-}"; done
			[[ ! $part =~ ^(arm64|assertions|newest|zookeeper): ]] || echo "${part%%:*}"
		fi
	done | tr ' ' '\n' | sed '/^$/d' | sort -u
}

# The first paragraph of a TAP file's first comment, or what test/run says of the suite.
subject_of() {
	local file

	if is_sql_file "$1"; then
		echo "only test/sql/${1##*:}.sql, as ${1%:*} runs it"
		return
	fi
	for file in test/{t,long}/*/"${1##*:}".pl; do
		if [[ $1 == *:* && -e $file ]]; then
			perl -ne 'next if /^#!/; last unless s/^# (?=\S)//; print' "$file" | paste -sd ' '
			return
		fi
	done
	describe "${1%%:*}"
}

list_parts() {
	local part subject
	local -A told=()

	sed -n '3,/^# PART/p' test/parts | expand -t 4
	for part in "$@"; do
		grep "^$part " test/parts || printf '%-86s%s\n' "$part" "$(needs_of "$part" | paste -sd ' ')"
		subject=$(subject_of "$part")
		[ -n "${told[$subject]:-}" ] || fmt -w 110 <<<"$subject" | sed 's/^/    /'
		told[$subject]=1
	done
	printf '\n%s\n' "The areas: $(areas | paste -sd ' ')" "The groups of long: $(long_groups | paste -sd ' ')" |
		fmt -w 110
}

read_parts
