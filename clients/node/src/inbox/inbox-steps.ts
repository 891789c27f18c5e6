/** An inbox's transactions, as docs/other-languages.md describes them.  No step sleeps: it says how long to wait. */

import { randomInt } from 'node:crypto';
import { faultOf, nameOf } from '../common/faults.js';
import { apply, fail, type Failure, take } from './inbox-sql.js';
import type { Message } from './message.js';
import { own } from '../common/own-errors.js';
import { originOf } from '../common/report.js';
import { Unavailable } from '../common/response.js';
import { inEffectSpan } from '../common/tracing.js';
import type { Sql, Transaction, Transactions } from '../transactions/transaction.js';

const DOUBTFUL_ATTEMPTS = 20;   // about 15 minutes of backoff
const LAZY_QUERY = 'a query of Prisma or Drizzle runs only if it is awaited or returned';

export type Outcome = 'applied' | 'duplicate' | 'skipped' | 'dead';
export type Effect<Tx> = (tx: Tx, message: Message) => unknown;

export interface InboxOptions {
  /** Events of another ce_type are skipped; one without any becomes a dead letter. */
  eventType?: string;
  /** Default: 5. */
  maxAttempts?: number;
  /** The members and headers that a dead letter must not keep. */
  mask?: readonly string[];
}

/** Messages that are handled in order.  An empty queue stands for the requeued letters. */
export class Queue {
  /** So many messages are of a batch that has failed. */
  oneByOne = 0;
  /** The database may be away by the time that it is counted. */
  uncounted: Failure | undefined;

  constructor(readonly messages: Message[] = []) {}
}

export interface Step {
  done: [Message, Outcome][];
  /** Before this queue's next step. */
  waitMs: number;
  /** Other queues need not try either. */
  isOutage?: true;
}

export class InboxSteps<Tx> {
  constructor(
    readonly transactions: Transactions<Tx>,
    private readonly consumer: string,
    private readonly effect: Effect<Tx>,
    private readonly options: InboxOptions,
  ) {}

  /** Handles the head of the queue, and removes what is done.  Throws the faults of the deployment. */
  async take(queue: Queue, batchSize: number): Promise<Step> {
    const batch = queue.messages.slice(0, queue.oneByOne > 0 ? 1 : batchSize);
    const { logger } = this.transactions;
    try {
      const step = await (queue.uncounted ? this.#count(queue, queue.uncounted) : this.#attempt(queue, batch));
      if (batch.length > 0) {
        queue.messages.splice(0, step.done.length);
        queue.oneByOne = Math.max(queue.oneByOne - step.done.length, 0);
      }
      return step;
    } catch (error) {
      const subject = String(batch[0] ?? 'requeued letters');
      if (faultOf(error) !== 'transient' && faultOf(error) !== 'doubtful') {
        logger.error(`idem: ${subject}: ${nameOf(error)}; giving up\n${originOf(error)}`);
        throw error;
      }
      // The message of Unavailable quotes no data.
      logger.warn(`idem: ${subject}: ${error instanceof Unavailable ? error.message : nameOf(error)}; trying again`);
      return { done: [], waitMs: randomInt(100, 1000), isOutage: true };
    }
  }

  async #attempt(queue: Queue, delivered: Message[]): Promise<Step> {
    if (delivered.length > 0 && delivered.every((message) => this.#isOfOtherType(message))) {
      return { done: delivered.map((message) => [message, 'skipped']), waitMs: 0 };
    }
    let messages = delivered;
    let started: { tx: Transaction<Tx>; fresh: Message[] } | undefined;
    try {
      return await this.transactions.run(async (tx) => {
        if (delivered.length === 0) {
          messages = [await take(tx.sql, this.consumer) ?? []].flat();
        }
        const done = await this.#record(tx.sql, messages, delivered.length === 0);
        started = { tx, fresh: done.filter(([, outcome]) => outcome === 'applied').map(([message]) => message) };
        await this.#runEffects(tx, started.fresh);
        return { done, waitMs: 0 };
      });
    } catch (error) {
      if (started?.tx.committedEarly) {   // with their ids, so no redelivery would show that effects are missing
        for (const message of started.fresh) {
          // As a transient fault, its failure would have the batch repeated, as duplicates.
          await this.#fail({ message, error, maxAttempts: 1 }).catch((another: unknown) => {
            this.transactions.logger.error(`idem: check ${String(message)}, which got no letter: ${nameOf(another)}`);
          });
        }
        throw error;
      }
      this.#noteFailure(queue, messages, error);
      return { done: [], waitMs: 0 };
    }
  }

  async #runEffects(tx: Transaction<Tx>, messages: Message[]): Promise<void> {
    if (messages.length > 0) {
      const { consumer, effect, transactions: { policy } } = this;
      await tx.callEach(
        (handle, message) => inEffectSpan(policy, consumer, message, () => effect(handle, message)), messages);
      if (tx.guard.statements === 0) {
        policy.warnOnce(`the effect of ${this.consumer} sent no statement: ${LAZY_QUERY}`);
      }
    }
  }

  /** Leaves the next step something to do, or throws a fault that does not count. */
  #noteFailure(queue: Queue, messages: Message[], error: unknown): void {
    const { logger } = this.transactions;
    const { maxAttempts = 5 } = this.options;
    const [message] = messages;
    const fault = faultOf(error);
    if (messages.length > 1) {
      logger.warn(`idem: ${String(message)}: ${nameOf(error)} in its batch; going on one by one`);
      queue.oneByOne = messages.length;
      return;
    }
    if (message && queue.messages.length === 0 && fault === 'deployment') {
      logger.error(`idem: requeued ${String(message)}: ${nameOf(error)}`);
    }
    if (!message || fault === 'transient' || fault === 'deployment') {
      throw error;
    }
    const limits = { malformed: 1, input: maxAttempts, doubtful: Math.max(maxAttempts, DOUBTFUL_ATTEMPTS) };
    queue.uncounted = { message, error, maxAttempts: limits[fault] };
    this.transactions.policy.passOn(error);
  }

  #isOfOtherType(message: Message): boolean {
    const { eventType } = this.options;
    return eventType !== undefined && ![undefined, '', eventType].includes(message.header('ce_type')?.toString());
  }

  /** Stores the ids, and tells which messages are to be applied. */
  async #record(sql: Sql, messages: Message[], isRequeued: boolean): Promise<Step['done']> {
    if (this.options.eventType !== undefined && !messages.every((message) => message.header('ce_type')?.length)) {
      throw own(new SyntaxError('no ce_type header'));
    }
    const wanted = messages.filter((message) => !this.#isOfOtherType(message));
    if (isRequeued && wanted.length < messages.length) {   // skipping would settle it as applied
      throw own(new SyntaxError('the letter has another ce_type'));
    }
    const areNew = wanted.length > 0 ? await apply(sql, this.consumer, wanted) : [];
    return messages.map((message) => {
      if (this.#isOfOtherType(message)) {
        return [message, 'skipped'];
      }
      return [message, areNew.shift() ? 'applied' : 'duplicate'];
    });
  }

  async #count(queue: Queue, failure: Failure): Promise<Step> {
    const waitMs = await this.#fail(failure);
    queue.uncounted = undefined;
    return waitMs === undefined ? { done: [[failure.message, 'dead']], waitMs: 0 } : { done: [], waitMs };
  }

  async #fail(failure: Failure): Promise<number | undefined> {
    const waitMs = await this.transactions.run(({ sql }) => fail(sql, this.consumer, failure, this.options.mask ?? []));
    const fate = waitMs === undefined ? 'dead letter' : 'trying again';
    const { message, error } = failure;
    this.transactions.logger.warn(`idem: ${String(message)}: ${nameOf(error)}; ${fate}\n${originOf(error)}`);
    return waitMs;
  }
}
