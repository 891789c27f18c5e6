/*-------------------------------------------------------------------------
 *
 * kafka/program/token.c
 *		Tokens to log in to Kafka with (SASL OAUTHBEARER): idem.kafka_token_file.
 *
 * The first line of the file is the token.  The lines expires=SECONDS, since 1970, and
 * principal=NAME may follow.  What they don't say is read from the token, if it is a JWT
 * (RFC 7519).  Another program writes the file, and replaces it before the token expires.
 *
 * No message has the token in it, nor anything else of the file.
 *
 *-------------------------------------------------------------------------
 */
#include <sys/stat.h>
#include <time.h>

#include "private.h"

/* lifetime of a token that has no time of expiry */
#define UNKNOWN_LIFE_SEC	(15 * 60)

/* the year 5138: a later time must be in milliseconds */
#define LATEST_SECONDS		INT64_C(100000000000)

/* Decodes the claims of a JWT, which are its second part, in base64url; false: the token is no JWT. */
static bool
claims_of(const char *token, char *json)
{
	static const char digits[] = "ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789-_";
	const char *c = strchr(token, '.');
	unsigned	bits = 0;
	int			nbits = 0;

	if (c == NULL)
		return false;
	while (*++c != '\0' && strchr(digits, *c) != NULL)
	{
		bits = bits << 6 | (unsigned) (strchr(digits, *c) - digits);
		nbits += 6;
		if (nbits >= 8)
			*json++ = (char) (bits >> (nbits -= 8));
	}
	*json = '\0';
	return *c == '.' || *c == '=';
}

/* Where the value of a member at the top of a JSON object begins; an empty text if there is none.  name: with its quotes. */
static const char *
claim(const char *json, const char *name)
{
	int			depth = 0;

	for (const char *c = json; *c != '\0'; c++)
	{
		int			colon = 0;

		depth += (*c == '{') - (*c == '}');
		if (*c != '"')
			continue;
		if (depth == 1 && strncmp(c, name, strlen(name)) == 0 && sscanf(c + strlen(name), " : %n", &colon) == 0 && colon > 0)
			return c + strlen(name) + colon;
		for (c++; *c != '"'; c++)
			if (*c == '\0' || (*c == '\\' && *++c == '\0'))
				return "";
	}
	return "";
}

/* Takes expires and principal from the claims of a JWT, if the file has not set them. */
static void
read_claims(RelayToken *token)
{
	char		json[sizeof(token->value)];
	double		expires;

	if (!claims_of(token->value, json))
		return;
	expires = strtod(claim(json, "\"exp\""), NULL);
	if (token->expires == 0 && expires > 0)
		token->expires = expires < LATEST_SECONDS ? (int64_t) expires : LATEST_SECONDS;
	if (token->principal[0] == '\0')
		(void) sscanf(claim(json, "\"sub\""), "\"%255[^\"]", token->principal);
}

/* Takes a line behind the first one; returns what is wrong with it, or NULL. */
static const char *
take_line(RelayToken *token, const char *line)
{
	char	   *end;

	if (line[0] == '\0')
		return NULL;
	if (strncmp(line, "principal=", 10) == 0)
	{
		snprintf(token->principal, sizeof(token->principal), "%s", line + 10);
		return NULL;
	}
	if (strncmp(line, "expires=", 8) != 0)
		return "after the first line, only expires=SECONDS and principal=NAME are allowed";
	token->expires = strtoll(line + 8, &end, 10);
	return *end == '\0' && token->expires > 0 && token->expires < LATEST_SECONDS ? NULL :
		"expires is not a number of seconds since 1970";
}

/* Reads the lines of the file; returns what is wrong with it, or NULL. */
static const char *
read_lines(RelayToken *token, FILE *file)
{
	const char *reason = NULL;
	char		line[sizeof(token->value) + 2];

	for (int number = 1; reason == NULL && fgets(line, sizeof(line), file) != NULL; number++)
	{
		line[strcspn(line, "\r\n")] = '\0';
		if (number > 1)
			reason = take_line(token, line);
		else if (snprintf(token->value, sizeof(token->value), "%s", line) >= (int) sizeof(token->value))
			reason = "the token is too long";
	}
	if (reason == NULL && ferror(file))
		return strerror(errno);
	return reason == NULL && token->value[0] == '\0' ? "its first line is empty" : reason;
}

/* Reads a token; path: NULL if none is needed.  If that fails, token->error says why. */
void
relay_token_read(const char *path, RelayToken *token)
{
	FILE	   *file;
	struct stat st;
	const char *reason;
	int64_t		now = (int64_t) time(NULL);

	memset(token, 0, sizeof(*token));
	if (path == NULL)
		return;
	/* to open a pipe would wait until somebody writes into it */
	if (stat(path, &st) == 0 && !S_ISREG(st.st_mode))
		reason = "it is not a regular file";
	else if ((file = fopen(path, "r")) == NULL)
		reason = strerror(errno);
	else
	{
		reason = read_lines(token, file);
		fclose(file);
	}
	if (reason == NULL)
		read_claims(token);
	if (token->expires == 0)
		token->expires = now + UNKNOWN_LIFE_SEC;
	if (reason == NULL && token->expires <= now)
		reason = "the token has expired";
	if (reason != NULL)
		snprintf(token->error, sizeof(token->error), "could not use idem.kafka_token_file \"%s\": %s", path, reason);
}

/* Splits "a=1, b=2" into names and values, and returns their number; -1: it is malformed. */
static int
split_extensions(char *text, const char **parts, int room)
{
	int			n = 0;
	char	   *rest;

	for (char *pair = strtok_r(text, ",", &rest); pair != NULL; pair = strtok_r(NULL, ",", &rest))
	{
		char	   *equals = strchr(pair, '=');

		if (equals == NULL || n + 2 > room)
			return -1;
		*equals = '\0';
		parts[n++] = pair + strspn(pair, " ");
		parts[n++] = equals + 1;
	}
	return n;
}

/* Gives a client its token, or tells it why there is none.  Any thread may call it. */
void
relay_token_give(const RelayToken *token, rd_kafka_t *rk)
{
	char		unused[RELAY_KAFKA_TEXT];	/* it may have the token in it */
	char		text[4096] = "";
	size_t		size = sizeof(text);
	const char *extensions[64];
	int			n = 0;

	if (rd_kafka_conf_get(rd_kafka_conf(rk), "sasl.oauthbearer.config", text, &size) == RD_KAFKA_CONF_OK)
		n = size > sizeof(text) ? -1 : split_extensions(text, extensions, lengthof(extensions));
	if (token->error[0] != '\0')
		rd_kafka_oauthbearer_set_token_failure(rk, token->error);
	else if (token->value[0] != '\0' &&
			 (n < 0 || rd_kafka_oauthbearer_set_token(rk, token->value, token->expires * 1000, token->principal, extensions, n,
													  unused, sizeof(unused)) != RD_KAFKA_RESP_ERR_NO_ERROR))
		rd_kafka_oauthbearer_set_token_failure(rk, "could not use idem.kafka_token_file: it has characters that are not allowed in a token, or sasl.oauthbearer.extensions is not a list of name=value");
}

/*
 * Reads the token file of a producer again, and uses the token if it is another one. wanted:
 * also if it is the same, because librdkafka or an operator asks for it.
 */
void
relay_kafka_renew_token(RelayKafka *kafka, bool wanted)
{
	RelayToken	token;

	if (kafka->token_file == NULL)
		return;
	relay_token_read(kafka->token_file, &token);
	if (!wanted && (token.error[0] != '\0' || strcmp(token.value, kafka->token.value) == 0))
		return;
	kafka->token = token;
	relay_token_give(&token, kafka->rk);
}
