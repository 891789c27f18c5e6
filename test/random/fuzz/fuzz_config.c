/*
 * Reads each input as idem.kafka_config_file, as a password in such a file, as environment variables,
 * as a token file, and as the claims of a JWT.
 */
#include <assert.h>
#include <sys/mman.h>
#include <sys/stat.h>
#include <unistd.h>

#include "kafka/client/client.h"
#include "kafka/client/properties.h"
#include "kafka/program/private.h"

#define MAX_INPUT	1024

/* The path of a file that has these bytes. */
static const char *
file_of(const void *data, size_t size)
{
	static int	fd = -1;
	static char path[32];

	if (fd < 0)
		snprintf(path, sizeof(path), "/proc/self/fd/%d", fd = memfd_create("input", 0));
	if (fd < 0 || fchmod(fd, 0600) != 0 || ftruncate(fd, 0) != 0 || pwrite(fd, data, size, 0) != (ssize_t) size)
		abort();
	return path;
}

/* Nothing that weakens delivery reaches librdkafka. */
static void
check_config(const char *path, bool standalone)
{
	char		error[RELAY_CONFIG_ERROR];
	RelayConfig *config = relay_config_read(path, "shop", "", standalone, error, sizeof(error));
	Wire		wire = {0};

	assert(config != NULL || strstr(error, "idem.kafka_config_file") != NULL ||
		   (standalone && (strstr(error, PROPERTIES_PREFIX) != NULL || strstr(error, "the Kafka configuration") != NULL)));
	if (config == NULL)
		return;
	(void) relay_config_allows(config, "shop.orders");
	relay_config_put(config, &wire);
	for (WireMessage sent = {.at = wire.data, .left = wire.end}; sent.left > 0;)
	{
		const char *name = wire_take_text(&sent);
		const char *value = wire_take_text(&sent);

		(void) wire_take_int(&sent);
		(void) wire_take_text(&sent);
		assert(strncmp(name, "sasl.kerberos.", 14) != 0 || strpbrk(value, ";\n") == NULL);
		assert(!sent.failed && strcmp(name, "acks") != 0 && strcmp(name, "enable.idempotence") != 0);
	}
	wire_free(&wire);
	relay_config_free(config);
}

/* Zero bytes separate the variables, which get the prefix.  They are read alone, and over a file. */
static void
check_variables(const char *text, size_t size)
{
	static const char file[] = "sasl.mechanisms=PLAIN\n[shop]\nsasl.password=a\nssl.ca.location=/none\n";
	char	   *entries[MAX_INPUT + 1] = {0};
	char	  **original = environ;
	int			n = 0;

	for (size_t at = 0; at < size; at += strlen(text + at) + 1)
		if (asprintf(&entries[n++], PROPERTIES_PREFIX "%s", text + at) < 0)
			abort();
	environ = entries;
	check_config("", true);
	check_config(file_of(file, strlen(file)), true);
	environ = original;
	while (n > 0)
		free(entries[--n]);
}

/* A password is taken as it is written, also with a backslash at its end. */
static void
check_password(const char *data, size_t size)
{
	char		password[MAX_INPUT + 3];
	char		text[MAX_INPUT + 32];
	PropertyReader reader = {text, 0};
	PropertyLine line;

	snprintf(password, sizeof(password), "=%.*s\\", (int) size, data);
	snprintf(text, sizeof(text), "sasl.password = %s\na=b", password);
	if (strpbrk(password, "\r\n") == NULL &&
		(!properties_next(&reader, &line) || line.value == NULL || strcmp(line.value, password) != 0))
		abort();
}

static void
check_token(const char *path)
{
	RelayToken	token;

	relay_token_read(path, &token);
	assert(token.error[0] != '\0' || (token.value[0] != '\0' && token.expires > 0 && token.expires < INT64_MAX / 1000));
}

static void
check_claims(const uint8_t *data, size_t size)
{
	char		jwt[2 * MAX_INPUT] = ".";
	size_t		len = 1;

	for (size_t bit = 0; bit < 8 * size; bit += 6)
	{
		unsigned	two = data[bit / 8] << 8 | (bit / 8 + 1 < size ? data[bit / 8 + 1] : 0);

		jwt[len++] = "ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789-_"[two >> (10 - bit % 8) & 63];
	}
	jwt[len++] = '.';
	check_token(file_of(jwt, len));
}

int
LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
	char		text[MAX_INPUT + 1] = "";

	if (size > MAX_INPUT)
		return 0;
	check_config(file_of(data, size), false);
	check_token(file_of(data, size));
	check_password(memcpy(text, data, size), size);
	check_variables(text, size);
	check_claims(data, size);
	return 0;
}
