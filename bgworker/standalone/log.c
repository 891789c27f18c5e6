/*-------------------------------------------------------------------------
 *
 * standalone/log.c
 *		Messages on standard error.
 *
 *-------------------------------------------------------------------------
 */
#include <time.h>

#include "standalone.h"

#define REMEMBER_USEC	(60 * RELAY_SECOND)

typedef struct Recent
{
	char		text[1024];
	int64_t		forget_at;
} Recent;

static Recent recent[8];

typedef struct Equivalent
{
	const char *in_server;
	const char *here;
} Equivalent;

/* The relay's messages name the server's settings and commands.  These are their equivalents here. */
static const Equivalent equivalents[] = {
	{"idem.kafka_config_file", "the --kafka-config file"},
	{"idem.kafka_brokers", "--brokers"},
	{"run SELECT pg_reload_conf()", "send SIGHUP to idem-relay"},
	{"the log of the server", "the log of idem-relay"},
	{"the server log", "the log of idem-relay"},
	{"the server's user", "the user of idem-relay"},
	{"runs the server", "runs idem-relay"},
	{"The server that runs PostgreSQL", "The machine that runs idem-relay"},
	{"Restart the server", "Restart idem-relay"},
	{", synchronous_standby_names and idem.standby_slots", " and synchronous_standby_names"},
	{"beside its libraries", "beside idem-relay"}
};

static const char *const labels[] = {
	[RELAY_DEBUG] = "DEBUG:  idem relay: ",
	[RELAY_LOG] = "LOG:  idem relay: ",
	[RELAY_WARNING] = "WARNING:  idem relay: ",
	[RELAY_FATAL] = "FATAL:  idem relay: "
};

/* The equivalent of what a text begins with; NULL: it has none. */
static const Equivalent *
find_equivalent(const char *text)
{
	for (size_t i = 0; i < lengthof(equivalents); i++)
	{
		const char *phrase = equivalents[i].in_server;

		if (strncmp(text, phrase, strlen(phrase)) == 0)
			return &equivalents[i];
	}
	return NULL;
}

/* Writes a message on one line, or as the content of a JSON string. */
void
put_message(FILE *to, const char *text, bool json)
{
	while (*text != '\0')
	{
		const Equivalent *equivalent = find_equivalent(text);

		if (equivalent != NULL)
		{
			fputs(equivalent->here, to);
			text += strlen(equivalent->in_server);
			continue;
		}
		if (json && (*text == '"' || *text == '\\'))
			fputc('\\', to);
		fputc((unsigned char) *text < ' ' ? ' ' : *text, to);
		text++;
	}
}

static void
put_line(const char *label, const char *text)
{
	time_t		now = time(NULL);
	struct tm	tm;
	char		stamp[32];

	if (text == NULL)
		return;
	strftime(stamp, sizeof(stamp), "%FT%TZ", gmtime_r(&now, &tm));
	fprintf(stderr, "%s %s", stamp, label);
	put_message(stderr, text, false);
	fputc('\n', stderr);
}

/* Whether a warning has also occurred within the last minute.  So a lasting fault is logged once. */
static bool
is_repeat(const char *message, const char *detail)
{
	Recent		warning = {.forget_at = relay_now_usec() + REMEMBER_USEC};
	Recent	   *oldest = &recent[0];

	snprintf(warning.text, sizeof(warning.text), "%s %s", message, detail != NULL ? detail : "");
	for (size_t i = 0; i < lengthof(recent); i++)
	{
		if (relay_now_usec() < recent[i].forget_at && strcmp(recent[i].text, warning.text) == 0)
		{
			recent[i] = warning;
			return true;
		}
		if (recent[i].forget_at < oldest->forget_at)
			oldest = &recent[i];
	}
	*oldest = warning;
	return false;
}

/* A fault that comes back after this is a new one. */
void
log_forget_warnings(void)
{
	memset(recent, 0, sizeof(recent));
}

void
relay_host_log(RelayLevel level, const char *message, const char *detail, const char *hint)
{
	if (level == RELAY_DEBUG && !options.verbose)
		return;
	if (level == RELAY_WARNING && is_repeat(message, detail))
		return;
	put_line(labels[level], message);
	put_line("DETAIL:  ", detail);
	put_line("HINT:  ", hint);
	if (level == RELAY_FATAL)
		exit(1);
}

/* Bytes outside ASCII become question marks: the server would reject a broker's text that is not valid UTF-8. */
void
relay_host_clip(char *to, const char *text, size_t size)
{
	snprintf(to, size, "%s", text);
	for (; *to != '\0'; to++)
		if ((unsigned char) *to >= 0x80)
			*to = '?';
}
