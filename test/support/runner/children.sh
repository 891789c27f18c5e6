# shellcheck shell=bash disable=SC2034 # CPU is for those who source this file
# What "schedule" and "part" share.  Both are started by "adopt".
#
#	end_children		kills all processes below this one
#	count_cpu			sets CPU to the seconds of processor time of those that have ended
#	show_log FILE		prints the end of a failed part's log

# The children of a killed process become ours, and are next.
end_children() {
	while pkill -KILL -P $$; do :; done
}

# In a subshell, "times" would count only that subshell's children.
count_cpu() {
	times >"$WORK/times.$$"
	CPU=$(awk -F '[ms ]' 'NR == 2 { printf "%.0f", 60 * ($1 + $4) + $2 + $5 }' "$WORK/times.$$")
	rm "$WORK/times.$$"
}

show_log() {
	tail -n 80 "$1" | cut -c 1-300 | sed 's/^/    /'
	echo "    (all of it: $1)"
}
