/*-------------------------------------------------------------------------
 *
 * client/partition.c
 *		The partition of a key.  The rules need it before a record is sent.
 *
 *-------------------------------------------------------------------------
 */
#include "client.h"

/* MurmurHash2 of 32 bits, with the seed of Kafka's Java client. */
static uint32_t
murmur2(const uint8_t *key, int len)
{
	const uint32_t factor = 0x5bd1e995;
	uint32_t	hash = 0x9747b28c ^ (uint32_t) len;

	for (int at = 0; at < len; at += 4)
	{
		uint32_t	word = 0;

		for (int i = 0; i < 4 && at + i < len; i++)
			word |= (uint32_t) key[at + i] << 8 * i;
		if (len - at < 4)
			hash = (hash ^ word) * factor;
		else
		{
			word *= factor;
			hash = hash * factor ^ (word ^ word >> 24) * factor;
		}
	}
	hash = (hash ^ hash >> 13) * factor;
	return hash ^ hash >> 15;
}

int32_t
relay_partition_of(RelayBytes key, int32_t partitions)
{
	return (int32_t) (murmur2((const uint8_t *) key.data, key.len) & INT32_MAX) % partitions;
}
