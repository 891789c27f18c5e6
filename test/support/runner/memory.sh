# shellcheck shell=bash
# Chooses whether a run keeps its clusters on a tmpfs.  An install of idem creates over a hundred tables,
# which is much faster there.  Crash tests lose nothing by it, since they kill processes and not the kernel.
#
#	fits_in_memory JOBS PART...	whether a run of these parts, so many at a time, should use TMPFS

TMPFS=/dev/shm
# More than twice what CI takes.
TMPFS_KB_PER_JOB=$((1024 * 1024))

# Only CI's parts qualify.  The others measure time, fill large tables or test the disk itself.
fits_in_memory() {
	local jobs=$1 part

	[ -z "${IDEM_KEEP:-}" ] || return 1
	for part in "${@:2}"; do
		is_like_ci "$part" || return 1
	done
	tmpfs_has_room $((jobs * TMPFS_KB_PER_JOB))
}

# Some tests run programs in their temporary folders.  A tmpfs may be larger than the memory that is free, of which the
# servers need as much again.
tmpfs_has_room() {
	local kb=$1

	[ -w "$TMPFS" ] && grep "^[^ ]* $TMPFS " /proc/mounts | tail -n 1 | grep ' tmpfs ' | grep -qv noexec &&
		[ "$(df -k --output=avail "$TMPFS" | tail -n 1)" -ge "$kb" ] &&
		[ "$(awk '$1 == "MemAvailable:" { print $2 }' /proc/meminfo)" -ge $((2 * kb)) ]
}
