/*-------------------------------------------------------------------------
 *
 * standalone/process.c
 *		Signals, settings and restarts of idem-relay.
 *
 *-------------------------------------------------------------------------
 */
#include <errno.h>
#include <limits.h>
#include <unistd.h>

#include "standalone.h"

/* after SIGTERM, how long a database that does not answer can delay the exit */
#define END_SEC		5

RelayOptions options = {.brokers = "",.kafka_config = ""};
volatile sig_atomic_t process_drains = false;
volatile sig_atomic_t process_reloads = false;

static char path[PATH_MAX];
static sigset_t handled;

static void
handle(int signo)
{
	if (signo == SIGHUP)
		process_reloads = true;
	else if (signo == SIGALRM || !process_drains)
		_exit(0);
	else if (!relay_told_to_end)
	{
		relay_told_to_end = true;
		alarm(END_SEC);
	}
}

void
process_begin(void)
{
	static const int signals[] = {SIGHUP, SIGINT, SIGTERM, SIGALRM, 0};
	struct sigaction action = {.sa_handler = handle,.sa_flags = SA_RESTART};

	setlinebuf(stderr);
	if (readlink("/proc/self/exe", path, sizeof(path) - 1) < 0)
		relay_host_log(RELAY_FATAL, "could not read /proc/self/exe", strerror(errno), NULL);
	sigemptyset(&handled);
	for (int i = 0; signals[i] != 0; i++)
	{
		sigaction(signals[i], &action, NULL);
		sigaddset(&handled, signals[i]);
	}
	signal(SIGPIPE, SIG_IGN);
	sigprocmask(SIG_UNBLOCK, &handled, NULL);
	atexit(relay_program_stop);
}

/* Starts over under the same pid, where the server would start another worker.  Exits after SIGTERM. */
void
process_restart(void)
{
	relay_program_stop();
	sigprocmask(SIG_BLOCK, &handled, NULL);
	if (!relay_told_to_end)
	{
		execv(path, options.argv);
		relay_host_log(RELAY_FATAL, "could not restart", strerror(errno), NULL);
	}
	relay_host_log(RELAY_LOG, "stopped", NULL, NULL);
	exit(0);
}

const char *
relay_host_program(void)
{
	static char program[PATH_MAX + sizeof("idem-kafka")];

	snprintf(program, sizeof(program), "%.*sidem-kafka", (int) (basename(path) - path), path);
	return program;
}

const char *
relay_host_setting(const char *name)
{
	if (strcmp(name, "idem.source") == 0)
		return options.source;
	return strcmp(name, "idem.kafka_brokers") == 0 ? options.brokers : options.kafka_config;
}
