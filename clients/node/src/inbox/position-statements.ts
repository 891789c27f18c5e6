/** The statements for a consumer's positions.  Each has a FROM only in a subquery, so that it can be bounded. */

import { arrayOf } from '../common/values.js';
import { only, type Sql } from '../transactions/sql.js';
import type { Offsets } from './client.js';
import type { Position, Start, TopicPartition } from './partition.js';

type StartRow = [next: string, lastOffset: string | null, lastRecord: string | null, redoUntil: string, server: string];

/** Where a member goes on.  It stores a dead letter if Kafka lacks the records that come next. */
export async function start(sql: Sql, consumer: string, id: TopicPartition, offsets: Offsets): Promise<Start> {
  const { group, committed, oldest, end } = offsets;
  const { answer } = only(
    await sql<{ answer: string }>`
    SELECT (
      SELECT json_build_array(
        next_offset::text, last_offset::text, encode(last_record, 'base64'), redo_until::text, server)::text
      FROM inbox_start(${consumer}::text, ${group}::text, ${id.topic}::text, ${String(id.partition)}::text::integer,
        ${committed?.toString() ?? null}::text::bigint, ${String(oldest)}::text::bigint, ${String(end)}::text::bigint)
    ) AS answer`,
  );
  const [next, lastOffset, lastRecord, redoUntil, server] = JSON.parse(answer) as StartRow;
  const last =
    lastOffset === null || lastRecord === null
      ? undefined
      : { offset: BigInt(lastOffset), fingerprint: Buffer.from(lastRecord, 'base64') };
  return { ...id, offset: BigInt(next), group, server, last, redoUntil: BigInt(redoUntil) };
}

export async function advance(sql: Sql, consumer: string, positions: Position[]): Promise<void> {
  const column = (pick: (position: Position) => Buffer | string | null): string => arrayOf(positions.map(pick));
  await sql`
    SELECT (
      SELECT count(inbox_advance(
        ${consumer}::text, kafka_group, topic, kafka_partition, server, next_offset, last_offset, last_record))
      FROM unnest(
        ${column(({ group }) => group)}::text::text[],
        ${column(({ topic }) => topic)}::text::text[],
        ${column(({ partition }) => String(partition))}::text::integer[],
        ${column(({ server }) => server)}::text::text[],
        ${column(({ offset }) => String(offset))}::text::bigint[],
        ${column(({ last }) => last?.offset.toString() ?? null)}::text::bigint[],
        ${column(({ last }) => last?.fingerprint ?? null)}::text::bytea[]
      ) AS position (kafka_group, topic, kafka_partition, server, next_offset, last_offset, last_record)
    )::text AS advanced`;
}

/** Stores a dead letter, because Kafka has replaced the partition's records. */
export async function noteReplaced(sql: Sql, consumer: string, id: TopicPartition, group: string): Promise<void> {
  await sql`
    SELECT inbox_replaced(
      ${consumer}::text, ${group}::text, ${id.topic}::text, ${String(id.partition)}::text::integer)::text AS noted`;
}
