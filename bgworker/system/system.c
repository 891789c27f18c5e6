/*-------------------------------------------------------------------------
 *
 * system/system.c
 *		What differs between operating systems.  No other file asks which one it is compiled for.
 *
 *-------------------------------------------------------------------------
 */
#include <errno.h>
#include <fcntl.h>
#include <limits.h>
#include <signal.h>
#include <stdlib.h>
#include <sys/socket.h>
#include <unistd.h>

#ifdef __linux__
#include <sys/prctl.h>
#include <sys/syscall.h>
#endif
#ifdef __GLIBC__
#include <malloc.h>
#endif
#ifdef __APPLE__
#include <mach-o/dyld.h>
#endif

#include "system.h"

/*
 * Makes both ends close on exec, and gives each its status flags.  Closes them if that fails.  No other thread may start
 * a program meanwhile.
 */
static bool
prepare_ends(const int ends[2], int first_flags, int second_flags)
{
	int			error;

	if (fcntl(ends[0], F_SETFD, FD_CLOEXEC) != -1 && fcntl(ends[0], F_SETFL, first_flags) != -1 &&
		fcntl(ends[1], F_SETFD, FD_CLOEXEC) != -1 && fcntl(ends[1], F_SETFL, second_flags) != -1)
		return true;
	error = errno;
	close(ends[0]);
	close(ends[1]);
	errno = error;
	return false;
}

/* Two connected sockets that close on exec.  The first never blocks: on macOS, MSG_DONTWAIT is not enough for a send. */
bool
relay_system_socket_pair(int ends[2])
{
	return socketpair(AF_UNIX, SOCK_STREAM, 0, ends) == 0 && prepare_ends(ends, O_NONBLOCK, 0);
}

/* A pipe whose ends close on exec, and never block. */
bool
relay_system_pipe(int ends[2])
{
	return pipe(ends) == 0 && prepare_ends(ends, O_NONBLOCK, O_NONBLOCK);
}

/* Writes the absolute path of this program's file, without symbolic links, into PATH_MAX bytes. */
bool
relay_system_own_path(char *path)
{
#ifdef __APPLE__
	char		started_as[PATH_MAX];
	uint32_t	size = sizeof(started_as);

	errno = ENAMETOOLONG;
	return _NSGetExecutablePath(started_as, &size) == 0 && realpath(started_as, path) != NULL;
#else
	ssize_t		len = readlink("/proc/self/exe", path, PATH_MAX - 1);

	if (len < 0)
		return false;
	path[len] = '\0';
	return true;
#endif
}

/* Like poll for one file, so a signal ends the wait.  Outside Linux, the time is rounded up to milliseconds. */
int
relay_system_wait(struct pollfd *file, int64_t usec)
{
#ifdef __linux__
	struct timespec timeout = {.tv_sec = usec / 1000000, .tv_nsec = usec % 1000000 * 1000};

	return ppoll(file, 1, &timeout, NULL);
#else
	return poll(file, 1, usec / 1000 < INT_MAX ? (int) ((usec + 999) / 1000) : INT_MAX);
#endif
}

/* Closes all files but the three standard ones. */
void
relay_system_close_inherited_files(void)
{
#ifdef SYS_close_range
	if (syscall(SYS_close_range, STDERR_FILENO + 1, ~0U, 0) == 0)
		return;
#endif
	for (int fd = STDERR_FILENO + 1; fd < 65536; fd++)
		close(fd);
}

/* Asks for a SIGTERM when the parent of this process ends. */
void
relay_system_end_with_parent(void)
{
#ifdef __linux__
	prctl(PR_SET_PDEATHSIG, SIGTERM);
#endif
}

/* Sets how late this thread, and those that it creates, may wake up from a sleep.  0 is the default. */
void
relay_system_set_timer_slack(unsigned long nsec)
{
#ifdef __linux__
	prctl(PR_SET_TIMERSLACK, nsec);
#else
	(void) nsec;
#endif
}

/*
 * Tunes malloc for librdkafka, which allocates memory some ten times for each record, and frees
 * it in another thread, in batches.  With glibc's defaults, each batch joins small chunks, and
 * returns memory to the kernel that is needed again at once.  That takes a fifth of the CPU time
 * of producing.
 */
void
relay_system_tune_malloc(void)
{
#ifdef __GLIBC__
	mallopt(M_MXFAST, 0);
	mallopt(M_TRIM_THRESHOLD, 32 * 1024 * 1024);
	mallopt(M_TOP_PAD, 1024 * 1024);
	mallopt(M_MMAP_THRESHOLD, 4 * 1024 * 1024);
#endif
}
