/*
 * counters.c
 *		Keeps gcov's counters in a file that all processes of a program share.
 *
 * gcov writes its counts in exit(), which idem-kafka never calls, and a relay or a server under test seldom does.
 */
#include <fcntl.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/mman.h>
#include <unistd.h>

#ifndef COUNTERS
#define COUNTERS "counters"
#endif

#pragma GCC visibility push(hidden)

extern char counters_begin[];
extern char counters_end[];

extern void gcov_init(void *object) __asm__("__real___gcov_init");
extern void register_object(void *object) __asm__("__wrap___gcov_init");

/* Only one last process tells gcov of the counters, and so writes the .gcda files. */
void
register_object(void *object)
{
	if (getenv("COVERAGE_WRITE") != NULL)
		gcov_init(object);
}

__attribute__((constructor)) static void
share_counters(void)
{
	off_t		size = counters_end - counters_begin;
	int			file = open(COUNTERS, O_RDWR | O_CREAT, 0600);

	/* A test may confine the program, which then counts for itself. */
	if (file < 0)
		return;
	if (ftruncate(file, size) != 0 ||
		mmap(counters_begin, size, PROT_READ | PROT_WRITE, MAP_SHARED | MAP_FIXED, file, 0) == MAP_FAILED)
		perror(COUNTERS);
	close(file);
}
