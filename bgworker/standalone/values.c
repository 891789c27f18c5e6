/*-------------------------------------------------------------------------
 *
 * standalone/values.c
 *		Parameters and results in PostgreSQL's binary format.
 *
 *-------------------------------------------------------------------------
 */
#include "standalone.h"

RelayBytes
db_bytes(const PGresult *result, int row, int column)
{
	return (RelayBytes) {PQgetisnull(result, row, column) ? NULL : PQgetvalue(result, row, column), PQgetlength(result, row, column)};
}

/* A signed big-endian integer. */
int64_t
db_decode(const char *bytes, int len)
{
	uint64_t	number = len > 0 && (bytes[0] & 0x80) != 0 ? UINT64_MAX : 0;

	for (int i = 0; i < len; i++)
		number = number << 8 | (unsigned char) bytes[i];
	return (int64_t) number;
}

/* An integer, boolean or timestamptz; 0 for NULL. */
int64_t
db_int(const PGresult *result, int row, int column)
{
	return db_decode(PQgetvalue(result, row, column), PQgetlength(result, row, column));
}

RelayBytes
db_number(char *room, int64_t number)
{
	sprintf(room, "%" PRId64, number);
	return DB_TEXT(room);
}

/* Lengthens an array, and returns where the new bytes go. */
static char *
extend(DbArray *array, int len)
{
	array->len += len;
	if (array->len > array->room)
	{
		array->room = 2 * array->len;
		array->data = relay_allocated(realloc(array->data, array->room));
	}
	return array->data + array->len - len;
}

static void
put_int(DbArray *array, uint64_t number, int len)
{
	char	   *to = extend(array, len);

	for (int i = len - 1; i >= 0; i--, number >>= 8)
		to[i] = (char) number;
}

/* Begins an array of n elements, in the memory of the last one. */
void
array_begin(DbArray *array, Oid type, int n)
{
	array->len = 0;
	put_int(array, 1, 4);		/* dimensions */
	put_int(array, 0, 4);		/* no NULLs */
	put_int(array, type, 4);
	put_int(array, n, 4);
	put_int(array, 1, 4);		/* lower bound */
}

void
array_add(DbArray *array, const void *bytes, int len)
{
	put_int(array, len, 4);
	memcpy(extend(array, len), bytes, len);
}

void
array_add_int(DbArray *array, int64_t number, int len)
{
	put_int(array, len, 4);
	put_int(array, number, len);
}
