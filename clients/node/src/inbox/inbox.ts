/** A consumer that runs its effect once per event. */

import { setTimeout as sleep } from 'node:timers/promises';
import { consume, type ConsumeOptions, type CreateConsumer } from './consumer.js';
import { Misuse } from '../common/faults.js';
import { type Effect, type InboxOptions, InboxSteps, type Outcome, Queue } from './inbox-steps.js';
import { type KafkaRecord, Message } from './message.js';
import type { Transactions } from '../transactions/transaction.js';

export interface Inbox {
  /**
   * Reads the topics until the signal aborts, and rejects after a fault of the deployment.  create makes a consumer of
   * KafkaJS or @platformatic/kafka, and is called again if that one fails.
   */
  consume(create: CreateConsumer, options: ConsumeOptions): Promise<void>;

  /** Resolves when the record's offset may be committed. */
  handle(record: KafkaRecord): Promise<void>;

  /** Like handle for each record, but in one transaction unless that fails. */
  handleBatch(records: readonly KafkaRecord[]): Promise<Outcome[]>;

  /** Applies the requeued letters that are due.  Call it every second or so. */
  handleRequeued(): Promise<void>;
}

export function defineInbox<Tx>(
  transactions: Transactions<Tx>, consumer: string, effect: Effect<Tx>, options: InboxOptions,
): Inbox {
  if (typeof effect !== 'function') {
    throw new Misuse('the effect must be a function');
  }
  if (typeof options.mask === 'string') {
    throw new Misuse("mask is an array of names, like ['card']");
  }
  const steps = new InboxSteps(transactions, consumer, effect, options);

  async function handleBatch(records: readonly KafkaRecord[]): Promise<Outcome[]> {
    const queue = new Queue(records.map((record) => new Message(record)));
    const outcomes: Outcome[] = [];
    while (queue.messages.length > 0) {
      const { done, waitMs } = await steps.take(queue, queue.messages.length);
      outcomes.push(...done.map(([, outcome]) => outcome));
      if (waitMs > 0) {
        await sleep(waitMs);
      }
    }
    return outcomes;
  }

  async function handleRequeued(): Promise<void> {
    const queue = new Queue();
    for (;;) {
      const { done, waitMs, isOutage } = await steps.take(queue, 1);
      if (isOutage) {
        await sleep(waitMs);
      } else if (done.length === 0 && waitMs === 0 && !queue.uncounted) {
        return;
      }
    }
  }

  return {
    consume: (create, how) =>
      consume(new InboxSteps(transactions.strictCopy(), consumer, effect, options), create, how),
    handle: async (record) => { await handleBatch([record]); },
    handleBatch,
    handleRequeued,
  };
}
