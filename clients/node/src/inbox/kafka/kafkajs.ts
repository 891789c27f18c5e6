/** KafkaJS under Inbox.consume. */

import { causesOf } from '../../common/faults.js';
import type { Assignment, Backlog } from '../backlog.js';
import { type Client, MissingTopics } from '../client.js';
import type { Membership } from '../groups.js';
import type { Partition } from '../partition.js';
import { trackBrokers } from './kafkajs-brokers.js';
import { Fetchers } from './kafkajs-fetchers.js';
import { type Batch, bundled, type ConsumerGroup, offsetsIn, readAt, steerers, wrapGroups } from './kafkajs-groups.js';

const HEARTBEAT_MS = 500; // the client leaves out those that come before its own interval
const START_MS = 1000; // for which a fetch waits for new partitions, since it may then take seconds without them
const PERMANENT = /^KafkaJS(NotImplemented|SASLAuthenticationError)$|AUTHORIZATION_FAILED$/;

interface EachBatch {
  batch: Batch;
  heartbeat: () => Promise<void>;
  isRunning: () => boolean;
}

interface Payloads {
  CRASH: { error: Error };
  GROUP_JOIN: { groupId: string; leaderId: string; memberId: string; memberAssignment: Record<string, number[]> };
  HEARTBEAT: unknown;
  FETCH_START: unknown;
  FETCH: unknown;
  REBALANCING: unknown;
  STOP: unknown;
}

export interface KafkaJsConsumer {
  events: Record<keyof Payloads, string>;
  on(event: string, listener: (event: { payload: never }) => unknown): unknown;
  connect(): Promise<void>;
  subscribe(options: { topics: string[]; fromBeginning: boolean }): Promise<void>;
  run(options: { autoCommit: boolean; eachBatch: (payload: EachBatch) => Promise<void> }): Promise<void>;
  pause(partitions: Assignment): void;
  resume(partitions: Assignment): void;
  commitOffsets(offsets: { topic: string; partition: number; offset: string }[]): Promise<void>;
  disconnect(): Promise<void>;
}

export function onKafkaJs(consumer: KafkaJsConsumer): Client {
  wrapGroups();
  let closed = false;
  let joining: Promise<void> | undefined;
  let member = '';
  let giveUp: ((error: unknown) => void) | undefined;
  let isSteered = false;
  let paused: Partition[] = [];
  const firstFetch = Promise.withResolvers<ConsumerGroup>();
  const isOpen = (): boolean => !closed;
  const fetchers = new Fetchers();

  function whileOpen<Name extends keyof Payloads>(name: Name, listener: (payload: Payloads[Name]) => void): void {
    consumer.on(consumer.events[name], ({ payload }) => {
      if (isOpen()) {
        listener(payload);
      }
    });
  }

  /** The consumer does not show its cluster, but a member's id has a random part from the broker. */
  function checkGroup(membership: Membership): void {
    whileOpen('GROUP_JOIN', ({ groupId, leaderId }) => {
      try {
        membership.enter({ name: groupId, cluster: leaderId });
        membership.confirm();
      } catch (error) {
        // KafkaJS would only log it
        closed = true;
        giveUp?.(error);
      }
    });
  }

  function keepInformed(backlog: Backlog): void {
    whileOpen('GROUP_JOIN', ({ memberId, memberAssignment }) => {
      backlog.assign(
        memberId,
        Object.entries(memberAssignment).map(([topic, partitions]) => ({ topic, partitions })),
      );
      steerers.delete(member);
      member = memberId;
      steerers.set(member, {
        fetch: (group, send) => fetch(backlog, group, send),
        noteOutOfRange(id) {
          const partition = isOpen() ? backlog.partitionOf(id) : undefined;
          if (partition?.hasStarted) {
            partition.isOutOfRange = true;
          }
        },
      });
    });
  }

  async function fetch(backlog: Backlog, group: ConsumerGroup, send: () => Promise<Batch[]>): Promise<Batch[]> {
    const canFetch = (): boolean =>
      !isOpen() || backlog.assignedPartitions().every(({ hasStarted, isBlocked }) => hasStarted || isBlocked);
    isSteered = true;
    firstFetch.resolve(group);
    if (!canFetch()) {
      await backlog.changed(START_MS, canFetch);
    }
    if (isOpen()) {
      pause(backlog.partitionsToPause());
      readAt(group, (id) => backlog.partitionOf(id)?.readAt);
    }
    const batches = await send();
    for (const batch of batches.filter((one) => one.isEmptyDueToFiltering())) {
      take(backlog, batch); // eachBatch does not get it
    }
    return batches;
  }

  function pause(wanted: Partition[]): void {
    const listed = ({ id }: Partition): Assignment => [{ topic: id.topic, partitions: [id.partition] }];
    for (const partition of paused.filter((one) => !wanted.includes(one))) {
      consumer.resume(listed(partition));
    }
    for (const partition of wanted.filter((one) => !paused.includes(one))) {
      consumer.pause(listed(partition));
    }
    paused = wanted;
  }

  /** A fetch that was under way during a join may leave a gap.  It is dropped, and the next one is at readAt again. */
  function take(backlog: Backlog, batch: Batch): void {
    const partition = isOpen() ? backlog.partitionOf(batch) : undefined;
    if (partition?.readAt !== undefined && BigInt(batch.fetchedOffset) <= partition.readAt) {
      for (const message of batch.messages) {
        backlog.add({ ...partition.id, ...message });
      }
      partition.advance(BigInt(batch.lastOffset()) + 1n);
    }
  }

  function watchFetchers(): void {
    consumer.on(consumer.events.FETCH_START, () => {
      fetchers.fetchStarted();
    });
    consumer.on(consumer.events.FETCH, () => {
      fetchers.fetchEnded();
    });
    consumer.on(consumer.events.REBALANCING, () => {
      fetchers.stopped();
    });
    consumer.on(consumer.events.STOP, () => {
      fetchers.stopped();
    });
  }

  async function close(): Promise<void> {
    closed = true;
    await Promise.allSettled([joining]); // during a join, disconnect would leave a member that nothing can stop
    await fetchers.stoppable();
    await consumer.disconnect().finally(() => steerers.delete(member));
  }

  /** After a request that may have connected again, which would keep the process alive. */
  async function stayClosed(): Promise<void> {
    if (closed) {
      await close();
    }
  }

  return {
    async read(topics, backlog, membership) {
      const failure = new Promise((resolve) => {
        giveUp = resolve;
      });
      whileOpen('CRASH', ({ error }) => giveUp?.(error));
      // Right after this event, the client schedules its restart, as a member that nobody would serve.
      consumer.on(consumer.events.CRASH, () => Promise.resolve().then(() => consumer.disconnect()));
      checkGroup(membership);
      whileOpen('HEARTBEAT', () => {
        membership.confirm();
      });
      keepInformed(backlog);
      watchFetchers();
      trackBrokers();
      await consumer.connect();
      await subscribe(consumer, topics);
      if (!isOpen()) {
        return consumer.disconnect();
      }
      joining = consumer.run({
        autoCommit: false,
        async eachBatch({ batch, heartbeat, isRunning }) {
          if (!isSteered) {
            giveUp?.(bundled()); // beside a copy that is not
          }
          while (isOpen() && isRunning() && backlog.isFull()) {
            await backlog.changed(HEARTBEAT_MS, () => !backlog.isFull());
            await heartbeat(); // if it throws, the batch is fetched again
          }
          take(backlog, batch);
        },
      });
      await joining;
      throw await failure;
    },

    offsetsOf: async (id) => offsetsIn(await firstFetch.promise, id).finally(stayClosed),

    async commit(offsets) {
      try {
        await consumer.commitOffsets(offsets.map((one) => ({ ...one, offset: String(one.offset) })));
      } catch (error) {
        // After a failed rejoin, its heartbeats go to the new coordinator, but its commits to the old one for ever.
        if ((error as Error).name === 'KafkaJSNumberOfRetriesExceeded') {
          giveUp?.(error);
        }
        throw error;
      } finally {
        await stayClosed();
      }
    },

    close,

    isPermanent: (error) =>
      causesOf(error).some(({ name, type }) => PERMANENT.test(String(name)) || PERMANENT.test(String(type))),
  };
}

/** The client's error does not say which topic is missing, so each is then tried by itself. */
async function subscribe(consumer: KafkaJsConsumer, topics: string[]): Promise<void> {
  if (await trySubscribe(consumer, topics)) {
    return;
  }
  const missing: string[] = [];
  for (const topic of topics) {
    if (!(await trySubscribe(consumer, [topic]))) {
      missing.push(topic);
    }
  }
  if (missing.length > 0) {
    throw new MissingTopics(missing);
  }
}

/** Tells whether all the topics exist. */
async function trySubscribe(consumer: KafkaJsConsumer, topics: string[]): Promise<boolean> {
  try {
    await consumer.subscribe({ topics, fromBeginning: true });
    return true;
  } catch (error) {
    if (causesOf(error).some(({ type }) => type === 'UNKNOWN_TOPIC_OR_PARTITION')) {
      return false;
    }
    throw error;
  }
}
