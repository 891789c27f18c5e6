# shellcheck shell=bash
# Turns the names of tests into parts, by their folders and their headers.  test/README.md describes both.
#
# A part is one run of one file, such as outbox/001_publish:plain or relay/038_outage:extension:long.
#
#	parts_of NAME			prints the parts that a name of the command line stands for
#	release_parts FILE...	prints all parts of these files, also those that only a release runs
#	file_of PART			prints its file
#	needs_of PART...		prints what they need, a word a line
#	part_needs PART WORD	whether it needs that

PART_NAME='^([^:]+)(:extension|:plain|:both)?(:long)?$'

# header KEY FILE	prints the words of that line of the file's header
header() { sed -n "/^# $1: /{s///p;q}; /^[^#]/q" "$2"; }

is_long() { [[ $1 == *:long ]]; }
is_plain() { [[ $1 == *:plain || $1 == *:plain:long ]]; }
has_server() { [[ $1 =~ :(extension|plain|both)(:long)?$ ]]; }
is_like_ci() { ! is_long "$1" && [[ $(file_of "$1") == test/t/* ]]; }

# One file of test/sql is a part too, as sql/inbox.sql:plain.
file_of() {
	local name=${1%%:*} file

	[[ $name != *.sql ]] || name=sql/regress
	for file in test/{t,long}/"$name".{pl,sh}; do
		[ ! -e "$file" ] || echo "$file"
	done
}

needs_of() {
	local part file

	for part in "$@"; do
		file=$(file_of "$part")
		header needs "$file"
		! is_long "$part" || header 'long needs' "$file"
	done | tr ' ' '\n' | sort -u
}

part_needs() { grep -qx "$2" <<<"$(needs_of "$1")"; }

# The name of a file in its parts: test/t/relay/003_crash.pl is relay/003_crash.
name_of() {
	local name=${1#test/}

	[[ $name == sql/* ]] || name=${name#*/} name=${name%.*}
	echo "$name"
}

# A file without forms needs no server, and has one part.
usual_parts() {
	local name form forms

	name=$(name_of "$1")
	read -ra forms <<<"$(header forms "$(file_of "$name")")"
	[ ${#forms[@]} -gt 0 ] || echo "$name"
	for form in "${forms[@]}"; do
		[[ $1 == test/sql/* && $form == plain ]] && is_only_for_extension "$1" || echo "$name:$form"
	done
}

is_only_for_extension() { grep -qx "$(basename "$1" .sql)[[:space:]]*skip" test/support/plain/differences; }

release_parts() {
	local file run

	for file in "$@"; do
		usual_parts "$file"
		for run in $(header release "$file"); do
			echo "$(name_of "$file"):$run"
		done
	done
}

# The files of an area, of a folder, or with that path or name.
files_of() {
	local name=${1%/}

	if [ -d "test/t/$name" ]; then
		find "test/t/$name" -type f
	elif [[ $name == test/sql/*.sql ]]; then
		find test/sql -maxdepth 1 -path "$name"
	else
		find test/t test/long -type f \( -path "$name" -o -path "$name/*" -o -path "*/$name.pl" -o -path "*/$name.sh" \)
	fi | sort
}

# NAME stands for the runs in the header's "forms".  NAME:plain chooses the form, and NAME:long the length.
parts_of() {
	local name form length file files part usual

	[[ $1 =~ $PART_NAME ]] || die "$1: a name can be followed only by :extension or :plain, and then by :long"
	name=${BASH_REMATCH[1]} form=${BASH_REMATCH[2]} length=${BASH_REMATCH[3]}
	files=$(files_of "$name")
	[ -n "$files" ] || die "there is no test or area $name; ./test/run --list test/t test/long shows all"
	for file in $files; do
		if [ -z "$form" ]; then
			for part in $(usual_parts "$file"); do
				if is_long "$part"; then echo "$part"; else echo "$part$length"; fi
			done
		elif covers "$file" "${form#:}"; then
			usual=$(usual_parts "$file")
			part=$(name_of "$file")$form$length
			# A test that has only a long run of this form gets that.
			if grep -qxF "$part" <<<"$usual" || ! grep -xF "$part:long" <<<"$usual"; then echo "$part"; fi
		fi
	done | grep . || die "$name has no test of the form ${form#:}; see the header of its file"
}

covers() { grep -qE ":$2(:long)?\$" <<<"$(release_parts "$1")"; }
