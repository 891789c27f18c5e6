/**
 * The loops of Inbox.consume.  One reads from Kafka into a backlog, and another applies it.  So the client keeps up its
 * heartbeats and takes part in rebalances, whatever the effects wait for.
 */

import { setTimeout as sleep } from 'node:timers/promises';
import { Backlog, type Offset, Partition } from './backlog.js';
import { type Logger, Misuse } from '../common/faults.js';
import type { InboxSteps } from './inbox-steps.js';
import { type KafkaJsConsumer, onKafkaJs } from './kafka/kafkajs.js';
import { onPlatformatic, type PlatformaticConsumer } from './kafka/platformatic.js';

const PERIOD_MS = 1000;   // between two commits, two checks for requeued letters, and two clients
const STOP_MS = 3000;     // for the last transaction, for the last commit, and to leave the group, each

/** Makes a consumer of KafkaJS or @platformatic/kafka. */
export type CreateConsumer = () => { connect: unknown; run: unknown } | { consume: unknown; close: unknown };

export interface ConsumeOptions {
  topics: readonly string[];
  /** How many messages of a partition one transaction may apply.  Default: 1. */
  batchSize?: number;
  signal?: AbortSignal;
}

export interface Client {
  /** Fills the backlog, until the client fails or is closed. */
  read(topics: string[], backlog: Backlog): Promise<void>;
  commit(offsets: Offset[]): Promise<void>;
  close(): Promise<void>;
  /** Whether a new client would fail in the same way. */
  isPermanent(error: unknown): boolean;
}

export async function consume<Tx>(
  steps: InboxSteps<Tx>, create: CreateConsumer, { topics, batchSize = 1, signal }: ConsumeOptions,
): Promise<void> {
  if (typeof create !== 'function' || !Array.isArray(topics) || topics.length === 0 || !(batchSize >= 1)) {
    throw new Misuse('consume needs a function that makes a consumer, an array of topics, and a batchSize above 0');
  }
  const failed = new AbortController();
  const ending = AbortSignal.any(signal ? [failed.signal, signal] : [failed.signal]);
  const fail = (error: unknown): void => { failed.abort(error); };
  const backlog = new Backlog();

  const applying = apply(steps, backlog, batchSize, ending).catch(fail);
  const applied = aborted(ending).then(() => within(STOP_MS, applying));
  await read(create, [...topics as string[]], backlog, applied, steps.transactions.logger).catch(fail);
  await applied;
  steps.transactions.abandon();
  failed.signal.throwIfAborted();
}

async function apply<Tx>(
  steps: InboxSteps<Tx>, backlog: Backlog, batchSize: number, ending: AbortSignal,
): Promise<void> {
  const letters = new Partition();
  let outageUntil = 0;
  while (!ending.aborted) {
    const partition = backlog.next();
    const queue = partition && partition.due < letters.due ? partition : letters;
    const waitMs = Math.max(queue.due, outageUntil) - performance.now();
    if (waitMs > 0) {
      await backlog.changed(waitMs);
      continue;
    }
    const step = await steps.take(queue, batchSize);
    queue.due = performance.now() + step.waitMs;
    outageUntil = step.isOutage ? queue.due : 0;
    if (queue === letters) {
      const isBusy = step.done.length > 0 || step.waitMs > 0 || letters.uncounted;   // inbox_take knows the backoff
      letters.due = performance.now() + (isBusy && !step.isOutage ? 0 : PERIOD_MS);
    } else {
      step.done.forEach(([message]) => { backlog.markDone(queue, message); });
    }
  }
}

/** Both libraries give up after a while, so each failure takes a new client. */
async function read(
  create: CreateConsumer, topics: string[], backlog: Backlog, applied: Promise<void>, logger: Logger,
): Promise<void> {
  const ended = applied.then(() => 'ended' as const);
  const report = (error: unknown): void => { logger.warn(`idem: Kafka: ${describe(error)}`); };
  for (;;) {
    const client = clientOf(create());
    let committing: Promise<void> | undefined;
    const commit = (): Promise<void> => committing ??= backlog.commit((offsets) => client.commit(offsets))
      .catch(report).finally(() => { committing = undefined; });
    const commits = setInterval(() => void commit(), PERIOD_MS);
    try {
      await Promise.race([client.read(topics, backlog), ended]);
    } catch (error) {
      if (error instanceof Misuse) {
        throw error;
      }
      if (client.isPermanent(error)) {
        throw new Error(`Kafka: ${describe(error)}`);   // the error itself can hold records
      }
      report(error);
    } finally {
      clearInterval(commits);
      await within(STOP_MS, commit().then(commit));
      await within(STOP_MS, client.close().catch(report));
      backlog.clear();
    }
    if (await Promise.race([ended, sleep(PERIOD_MS)]) === 'ended') {
      return;
    }
  }
}

function clientOf(consumer: ReturnType<CreateConsumer>): Client {
  if ('run' in consumer) {
    return onKafkaJs(consumer as KafkaJsConsumer);
  }
  if ('consume' in consumer) {
    return onPlatformatic(consumer as PlatformaticConsumer);
  }
  throw new Misuse('consume needs a consumer of KafkaJS or @platformatic/kafka');
}

/** The messages of all layers. */
function describe(error: unknown): string {
  const { message, errors, cause } = error as { message?: string; errors?: unknown[]; cause?: unknown };
  const inner = (errors ?? [cause]).filter(Boolean).flatMap((one) => describe(one).split(' / '));
  return [...new Set([message, ...inner])].join(' / ');
}

function aborted(signal: AbortSignal): Promise<void> {
  return new Promise((resolve) => {
    if (signal.aborted) {
      resolve();
    }
    signal.addEventListener('abort', () => { resolve(); });
  });
}

async function within(milliseconds: number, task: Promise<void>): Promise<void> {
  let timer: NodeJS.Timeout | undefined;
  await Promise.race([task, new Promise((resolve) => { timer = setTimeout(resolve, milliseconds); })]);
  clearTimeout(timer);
}
