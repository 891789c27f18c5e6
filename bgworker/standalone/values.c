/*-------------------------------------------------------------------------
 *
 * standalone/values.c
 *		Parameters and results in PostgreSQL's binary format.
 *
 *-------------------------------------------------------------------------
 */
#include "standalone.h"

/* A value, which points into the result; data is NULL for NULL.  libpq ends it with a zero byte. */
RelayBytes
db_bytes(const PGresult *result, int row, int column)
{
	RelayBytes	value = {NULL, 0};

	if (!PQgetisnull(result, row, column))
	{
		value.data = PQgetvalue(result, row, column);
		value.len = PQgetlength(result, row, column);
	}
	return value;
}

/* A signed big-endian integer. */
int64_t
db_decode(const char *bytes, int len)
{
	bool		negative = len > 0 && (bytes[0] & 0x80) != 0;
	uint64_t	number = negative ? UINT64_MAX : 0;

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

/* The value of a result with one row and one column; false for NULL. */
bool
db_single_bool(const PGresult *result)
{
	return db_int(result, 0, 0) != 0;
}

/* The value of a result with one row and one column; NULL for NULL. */
const char *
db_single_text(const PGresult *result)
{
	return db_bytes(result, 0, 0).data;
}

/* A number as text, so that it suits a parameter of any integer type or boolean.  room has DB_NUMBER_SIZE bytes. */
RelayBytes
db_number(char *room, int64_t number)
{
	snprintf(room, DB_NUMBER_SIZE, "%" PRId64, number);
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

/* Appends the low len bytes of a number, big-endian. */
static void
put_int(DbArray *array, uint64_t number, int len)
{
	char	   *to = extend(array, len);

	for (int i = len - 1; i >= 0; i--)
	{
		to[i] = (char) number;
		number >>= 8;
	}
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

/* len is the size of the array's element type. */
void
array_add_int(DbArray *array, int64_t number, int len)
{
	put_int(array, len, 4);
	put_int(array, number, len);
}
