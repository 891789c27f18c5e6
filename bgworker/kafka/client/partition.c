/*-------------------------------------------------------------------------
 *
 * kafka/client/partition.c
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

/* The CRC-32 of zlib, which is librdkafka's default. */
static uint32_t
crc32(const uint8_t *key, int len)
{
	uint32_t	crc = UINT32_MAX;

	for (int at = 0; at < len; at++)
	{
		crc ^= key[at];
		for (int bit = 0; bit < 8; bit++)
			crc = crc >> 1 ^ (crc & 1) * 0xedb88320U;
	}
	return ~crc;
}

/* FNV-1a of 32 bits.  sarama reads it as a signed number, and drops the sign. */
static uint32_t
fnv1a(const uint8_t *key, int len)
{
	uint32_t	hash = 2166136261U;

	for (int at = 0; at < len; at++)
		hash = (hash ^ key[at]) * 16777619U;
	return hash > INT32_MAX ? 0U - hash : hash;
}

int32_t
relay_partition_of(RelayPartitioner partitioner, RelayBytes key, int32_t partitions)
{
	const uint8_t *bytes = (const uint8_t *) key.data;
	uint32_t	hash;

	if (partitioner == RELAY_CRC32)
		hash = crc32(bytes, key.len);
	else if (partitioner == RELAY_FNV1A)
		hash = fnv1a(bytes, key.len);
	else
		hash = murmur2(bytes, key.len) & INT32_MAX;
	return (int32_t) (hash % (uint32_t) partitions);
}
