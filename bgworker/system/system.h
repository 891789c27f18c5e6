/*-------------------------------------------------------------------------
 *
 * system/system.h
 *		What the relay needs of the operating system, and POSIX lacks or leaves open.
 *
 *-------------------------------------------------------------------------
 */
#ifndef RELAY_SYSTEM_H
#define RELAY_SYSTEM_H

#include <poll.h>
#include <stdbool.h>
#include <stdint.h>

/* NOLINTNEXTLINE(readability-redundant-declaration): POSIX puts it in no header, though glibc does */
extern char **environ;

/* These return false or -1, and set errno, if they fail. */
extern bool relay_system_socket_pair(int ends[2]);
extern bool relay_system_pipe(int ends[2]);
extern bool relay_system_own_path(char *path);
extern int	relay_system_wait(struct pollfd *file, int64_t usec);

extern void relay_system_close_inherited_files(void);

/* These do nothing on a system that has no such setting. */
extern void relay_system_end_with_parent(void);
extern void relay_system_set_timer_slack(unsigned long nsec);
extern void relay_system_tune_malloc(void);

#endif							/* RELAY_SYSTEM_H */
