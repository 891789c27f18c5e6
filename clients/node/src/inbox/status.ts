/** What a call of consume is doing, for Inbox.status and for the log. */

import type { Logger } from '../common/policy.js';
import type { Message } from './message.js';
import { Queue, type Retries, type Step } from './steps.js';

const SLOW_MS = 60_000;
const SILENCE_MS = 45_000; // without a heartbeat; it is Kafka's default session timeout
const STATES = [
  'stopped',
  'stalled',
  'waiting_for_database',
  'waiting_in_copy',
  'waiting_for_kafka',
  'retrying',
  'working',
] as const;

/**
 * What a consumer is doing, as {@link Inbox.status} returns it.
 *
 * @category Consumers
 */
export interface ConsumerStatus {
  /**
   * The first of these states that applies. A restart can cure only the first two.
   *
   * - `'stopped'`: `consume` has not started, or has ended.
   * - `'stalled'`: a transaction has been open for over a minute, and is in one of your handlers.
   * - `'waiting_for_database'`: the database is down, or has kept idem waiting for a minute.
   * - `'waiting_in_copy'`: the database is a restored copy or a clone, so the consumer stays out of its group, where it
   *   would take the original's events. The log says what to do.
   * - `'waiting_for_kafka'`: the consumer is not in its group, because it is starting, can't reach the brokers or can't
   *   log in, or names a topic that does not exist. A client can take a minute to notice an outage. By default, KafkaJS
   *   creates a missing topic if the brokers allow that.
   * - `'retrying'`: a message or a requeued dead letter has failed or is blocked, and waits for its next try, or a
   *   partition waits for the held dead letters of a key, or can't start yet.
   * - `'working'`: all is well, also when there is nothing to do.
   *
   * If a handler or a batch may rightly take over a minute, let a liveness probe look at `since` too. Such a step is
   * logged each minute.
   */
  readonly state: (typeof STATES)[number];

  /** When that state began. */
  readonly since: Date;
}

interface OpenStep {
  /** Undefined for requeued letters. */
  first: Message | string | undefined;
  since: number;
  /** On the clock of performance.now(). */
  startedAt: number;
  loggedMinutes: number;
}

export class Monitor {
  readonly #open = new Map<Retries, OpenStep>();
  /** Since when each queue meets an outage, and since when its first message fails. */
  readonly #outages = new Map<Retries, number>();
  readonly #failures = new Map<Retries, number>();
  #letterBlockedSince: number | undefined;
  #inCopySince: number | undefined;
  #outOfGroupSince: number | undefined = Date.now();
  #lastHeartbeat = 0;
  #workingSince = Date.now();
  #stoppedSince: number | undefined;

  constructor(private readonly logger: Logger) {}

  status(): ConsumerStatus {
    const all = (state: ConsumerStatus['state'], ...times: (number | undefined)[]): ConsumerStatus[] =>
      times.filter((time) => time !== undefined).map((time) => statusOf(state, time));
    const slow = [...this.#open].filter(([, step]) => minutesOf(step) > 0);
    return [
      ...all('stopped', this.#stoppedSince),
      ...slow.map(([{ inEffect }, { since }]) => statusOf(inEffect ? 'stalled' : 'waiting_for_database', since)),
      ...all('waiting_for_database', ...this.#outages.values()),
      ...all('waiting_in_copy', this.#inCopySince),
      ...all('waiting_for_kafka', this.#outOfGroupSince),
      ...all('retrying', ...this.#failures.values(), this.#letterBlockedSince),
      statusOf('working', this.#workingSince),
    ].reduce(worseOf);
  }

  beginStep(queue: Retries, first?: Message | string): void {
    this.#open.set(queue, { first, since: Date.now(), startedAt: performance.now(), loggedMinutes: 0 });
  }

  endStep(queue: Retries, { done, isOutage }: Step): void {
    const step = this.#open.get(queue);
    this.#open.delete(queue);
    const slowSince = step && minutesOf(step) > 0 ? step.since : undefined;
    if (slowSince !== undefined) {
      this.#workingSince = Date.now();
    }
    this.#note(this.#outages, queue, isOutage === true, slowSince);
    this.#note(this.#failures, queue, queue instanceof Queue && done.length === 0);
  }

  /** Ends the troubles of a partition that has started, or is gone. */
  forget(queue: Retries): void {
    this.#note(this.#outages, queue, false);
    this.#note(this.#failures, queue, false);
  }

  noteLetters(hasBlocked: boolean): void {
    if (hasBlocked) {
      this.#letterBlockedSince ??= Date.now();
    } else if (this.#letterBlockedSince !== undefined) {
      this.#letterBlockedSince = undefined;
      this.#workingSince = Date.now();
    }
  }

  noteCopy(isCopy: boolean): void {
    this.#inCopySince = isCopy ? (this.#inCopySince ?? Date.now()) : undefined;
    this.#outOfGroupSince = Date.now();
  }

  inGroup(): void {
    this.#lastHeartbeat = performance.now();
    if (this.#outOfGroupSince !== undefined) {
      this.#outOfGroupSince = undefined;
      this.#workingSince = Date.now();
    }
  }

  outOfGroup(): void {
    this.#outOfGroupSince ??= Date.now() - (performance.now() - this.#lastHeartbeat);
  }

  stop(): void {
    this.#stoppedSince = Date.now();
  }

  /** Is called every second, for what no event tells. */
  check(assigned: readonly Retries[]): void {
    if (performance.now() - this.#lastHeartbeat > SILENCE_MS) {
      this.outOfGroup();
    }
    for (const revoked of [...this.#failures.keys()].filter((queue) => !assigned.includes(queue))) {
      this.forget(revoked);
    }
    for (const [{ inEffect }, step] of this.#open) {
      if (minutesOf(step) > step.loggedMinutes) {
        step.loggedMinutes = minutesOf(step);
        this.logger.warn(
          `idem: ${String(inEffect ?? step.first ?? 'requeued dead letters')}: still ` +
            `${inEffect ? 'in the effect' : 'waiting for the database'} after ${String(step.loggedMinutes)} min`,
        );
      }
    }
  }

  #note(troubles: Map<Retries, number>, queue: Retries, applies: boolean, since?: number): void {
    if (applies) {
      troubles.set(queue, troubles.get(queue) ?? since ?? Date.now());
    } else if (troubles.delete(queue)) {
      this.#workingSince = Date.now();
    }
  }
}

export function statusOf(state: ConsumerStatus['state'], since: number): ConsumerStatus {
  return Object.freeze({ state, since: new Date(since) });
}

/** A trouble dates from its first case, and working from the end of the last trouble. */
export function worseOf(one: ConsumerStatus, other: ConsumerStatus): ConsumerStatus {
  if (one.state !== other.state) {
    return STATES.indexOf(one.state) < STATES.indexOf(other.state) ? one : other;
  }
  const [earlier, later] = one.since < other.since ? [one, other] : [other, one];
  return one.state === 'working' ? later : earlier;
}

function minutesOf({ startedAt }: OpenStep): number {
  return Math.floor((performance.now() - startedAt) / SLOW_MS);
}
