/** @platformatic/kafka under Inbox.consume. */

import type { EventEmitter } from 'node:events';
import type { Readable } from 'node:stream';
import type { Policy } from '../../common/policy.js';
import type { Offset } from '../backlog.js';
import type { Client } from '../client.js';
import type { KafkaRecord } from '../message.js';

const EARLIEST = -2n;
const OFFSET_OUT_OF_RANGE = 1;
const LACKS = 'this version of @platformatic/kafka lacks';
const WAIT_MS = 500;
const PERMANENT = /^PLT_KFK_(UNSUPPORTED_COMPRESSION|AUTHENTICATION)$|AUTHORIZATION_FAILED$/;

export interface PlatformaticConsumer extends EventEmitter {
  assignments?: { topic: string; partitions: number[] }[] | null;
  consume(options: { topics: string[]; mode: string; fallbackMode: string; autocommit: boolean }): Promise<Readable>;
  commit(options: { offsets: (Offset & { leaderEpoch: number })[] }): Promise<void>;
  listOffsets(options: { topics: string[]; timestamp: bigint }): Promise<Map<string, bigint[]>>;
  metadata(options: { topics: string[] }): Promise<{ topics: Map<string, { id: string }> }>;
  close(force: boolean): Promise<void>;
}

/** The client wraps its errors in layers. */
interface Layer {
  code?: string;
  apiId?: string;
  errors?: Layer[];
  cause?: Layer;
  response?: { responses?: { topicId: string; partitions: { partitionIndex: number; errorCode: number }[] }[] };
}

export function onPlatformatic(consumer: PlatformaticConsumer, policy: Policy): Client {
  let closed = false;
  const isOpen = (): boolean => !closed;
  return {
    // The backlog outlasts a rebalance, since this client does not always go back to the committed offsets.
    async read(topics, backlog) {
      const stream = await consumer.consume({ topics, mode: 'committed', fallbackMode: 'earliest', autocommit: false });
      // After either of these, the client sends no more heartbeats.
      consumer.on('error', (error: Error) => stream.destroy(error));
      consumer.on('consumer:heartbeat:error', ({ error }: { error: Error }) => stream.destroy(error));
      let paused = false;
      try {
        for await (const record of stream as AsyncIterable<KafkaRecord>) {
          if (backlog.isFull()) {
            paused = true;
            stream.pause();   // or each answer of an idle broker would make it fetch from the others too
            while (isOpen() && !stream.destroyed && backlog.isFull()) {
              await backlog.changed(WAIT_MS);
            }
          }
          if (paused && stream.readableLength === 0) {   // not earlier, since it fetches at once
            stream.resume();
            paused = false;
          }
          if (!isOpen()) {
            return;
          }
          backlog.add(record);
        }
      } catch (error) {
        await resetLostOffsets(consumer, topics, error as Layer, policy);
        throw error;
      }
    },

    async commit(offsets) {
      const assigned = offsets.filter((offset) => isAssigned(consumer, offset, policy));
      if (assigned.length > 0) {
        await commit(consumer, assigned);
      }
    },

    async close() {
      closed = true;
      // A join that is still under way would take partitions that nobody reads.
      consumer.once('consumer:group:join', () => { consumer.close(true).catch((error: unknown) => error); });
      await consumer.close(true);
    },

    isPermanent: (error) => layersOf(error as Layer).some(({ code, apiId }) => PERMANENT.test(apiId ?? code ?? '')),
  };
}

function isAssigned({ assignments }: PlatformaticConsumer, { topic, partition }: Offset, policy: Policy): boolean {
  if (assignments === undefined) {
    policy.guardIsOff(`${LACKS} consumer.assignments`, "a commit may move another member's offset back");
    return true;
  }
  return assignments?.some((one) => one.topic === topic && one.partitions.includes(partition)) ?? false;
}

function commit(consumer: PlatformaticConsumer, offsets: Offset[]): Promise<void> {
  return consumer.commit({ offsets: offsets.map((one) => ({ ...one, leaderEpoch: -1 })) });
}

/** If Kafka no longer has a partition's committed offset, the next client goes on at the oldest that it has. */
async function resetLostOffsets(
  consumer: PlatformaticConsumer, topics: string[], error: Layer, policy: Policy,
): Promise<void> {
  const lost = layersOf(error).flatMap(({ response }) => response?.responses ?? []).flatMap(({ topicId, partitions }) =>
    partitions.filter(({ errorCode }) => errorCode === OFFSET_OUT_OF_RANGE)
      .map(({ partitionIndex }) => ({ topicId, partition: partitionIndex })));
  if (lost.length === 0) {
    if (layersOf(error).some(({ apiId }) => apiId === 'OFFSET_OUT_OF_RANGE')) {
      policy.guardIsOff(`${LACKS} error.response`, 'an offset that Kafka no longer has must be reset by hand');
    }
    return;
  }
  const metadata = await consumer.metadata({ topics });
  const oldest = await consumer.listOffsets({ topics, timestamp: EARLIEST });
  await commit(consumer, topics.flatMap((topic) => lost
    .filter(({ topicId }) => topicId === metadata.topics.get(topic)?.id)
    .map(({ partition }) => ({ topic, partition, offset: oldest.get(topic)?.[partition] ?? 0n }))));
}

function layersOf(error: Layer): Layer[] {
  return [error, ...(error.errors ?? (error.cause ? [error.cause] : [])).flatMap(layersOf)];
}
