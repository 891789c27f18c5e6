/** A consumer that runs its effect once per event. */

import { setTimeout as sleep } from 'node:timers/promises';
import { Misuse } from '../common/faults.js';
import type { Transactions } from '../transactions/transactions.js';
import { consume, type ConsumeOptions } from './consumer.js';
import { clientOf, type CreateConsumer } from './kafka/clients.js';
import { type KafkaRecord, Message } from './message.js';
import { type Effect, type InboxOptions, InboxSteps, type Outcome, Queue, type Retries } from './steps.js';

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
      const { done, waitMs } = await steps.step(queue, queue.messages.length);
      outcomes.push(...done.map(([, outcome]) => outcome));
      if (waitMs > 0) {
        await sleep(waitMs);
      }
    }
    return outcomes;
  }

  async function handleRequeued(): Promise<void> {
    const retries: Retries = { uncounted: undefined };
    for (;;) {
      const { waitMs, isOutage, isIdle } = await steps.stepRequeued(retries);
      if (isOutage) {
        await sleep(waitMs);
      } else if (isIdle) {
        return;
      }
    }
  }

  return {
    async consume(create, how) {
      if (typeof create !== 'function') {
        throw new Misuse('consume needs a function that makes a consumer, like () => kafka.consumer({ groupId })');
      }
      const strictSteps = new InboxSteps(transactions.strictCopy(), consumer, effect, options);
      await consume(strictSteps, () => clientOf(create(), transactions.policy), how);
    },
    handle: async (record) => { await handleBatch([record]); },
    handleBatch,
    handleRequeued,
  };
}
