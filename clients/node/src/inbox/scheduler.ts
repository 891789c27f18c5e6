/** The loop that applies a backlog.  It gives each free place to a partition, or to the requeued letters. */

import type { Backlog } from './backlog.js';
import type { OwnLetters } from './letters.js';
import type { Partition } from './partition.js';
import type { ServerMark } from './server-mark.js';
import type { Monitor } from './status.js';
import type { InboxSteps, Retries, Step } from './steps.js';

const PERIOD_MS = 1000; // between two checks for requeued letters
const LETTERS = 'letters';

export class Scheduler<Tx> {
  /** By label, since a partition may come back as a new Partition while a step of the old one may still be open. */
  readonly #running = new Map<string, Promise<void>>();
  readonly #letterRetries: Retries = { uncounted: undefined };
  #lettersDue = 0;
  #outageUntil = 0;

  constructor(
    private readonly steps: InboxSteps<Tx>,
    private readonly backlog: Backlog,
    private readonly letters: OwnLetters,
    private readonly mark: ServerMark,
    private readonly monitor: Monitor,
    private readonly batchSize: number,
  ) {}

  /** Resolves after ending, when no step is open any more.  fail gets a configuration error, and aborts ending. */
  async run(ending: AbortSignal, fail: (error: unknown) => void): Promise<void> {
    const { backlog } = this;
    const start = (label: string, task: Promise<void>): void => {
      this.#running.set(
        label,
        task.catch(fail).then(() => {
          this.#running.delete(label);
          backlog.wake();
        }),
      );
    };
    ending.addEventListener('abort', () => {
      backlog.wake();
    });
    while (!ending.aborted) {
      const partition = backlog.next(this.#running);
      const lettersDue = this.#running.has(LETTERS) ? Infinity : this.#lettersDue;
      const hasPlace = this.#running.size < backlog.concurrency;
      const due =
        hasPlace && this.mark.current !== undefined ? Math.min(partition?.due ?? Infinity, lettersDue) : Infinity;
      const waitMs = Math.max(due, this.#outageUntil) - performance.now();
      if (waitMs > 0) {
        await backlog.changed(Math.min(waitMs, PERIOD_MS));
      } else if (partition && partition.due < lettersDue) {
        start(partition.label, this.#applyPartition(partition));
      } else {
        start(LETTERS, this.#applyRequeued(ending));
      }
    }
    await Promise.all(this.#running.values());
  }

  async #applyPartition(partition: Partition): Promise<void> {
    const start = performance.now();
    partition.triedSince ??= start;
    this.monitor.beginStep(partition, partition.messages[0]);
    const step = await this.steps.step(partition, this.batchSize);
    this.#endStep(partition, step);
    partition.wasContended = step.isContended === true;
    partition.due = performance.now() + Math.max(step.waitMs, step.isContended ? this.#fairRest(start) : 0);
    partition.markDone(step.done.map(([message]) => message));
  }

  /** However long the lock_timeout, the partitions that can go on get about half of the time. */
  #fairRest(start: number): number {
    const waitingToo = this.backlog.assignedPartitions().filter(({ wasContended }) => wasContended).length - 1;
    return (performance.now() - start) * (1 + 2 * waitingToo);
  }

  /** While both letters and records wait for a place, they take turns of a period each. */
  async #applyRequeued(ending: AbortSignal): Promise<void> {
    const turnEnds = performance.now() + PERIOD_MS;
    const mustYield = (): boolean =>
      performance.now() > turnEnds && performance.now() >= (this.backlog.next(this.#running)?.due ?? Infinity);
    let hasMore = true;
    while (hasMore && !ending.aborted && this.mark.current !== undefined && !mustYield()) {
      hasMore = await this.#applyLetter();
    }
    // Partitions that only wait for letters get one try each, and no period.
    this.#lettersDue = performance.now() + (hasMore && !this.#canPartitionGoOn() ? 0 : PERIOD_MS);
  }

  /** Tells whether the next letter can be tried at once.  The SQL knows a letter's backoff. */
  async #applyLetter(): Promise<boolean> {
    const { letters } = this;
    const retries = this.#letterRetries;
    retries.wasLockedOut ||= letters.hasBlocked; // so that the next round can log who blocks it
    retries.server = this.mark.current;
    this.monitor.beginStep(retries);
    const step = await this.steps.stepRequeued(retries, letters);
    this.#endStep(retries, step);
    let hasMore = !step.isIdle && !step.isOutage && !step.isContended;
    if (step.isIdle) {
      letters.endRound();
    } else if (retries.letter) {
      letters.continueAfterPartitionOf(retries.letter);
      if (step.isContended) {
        letters.deferToNextRound(retries.letter);
        retries.uncounted = undefined; // if it was the count that waited, the next round repeats the attempt
        hasMore = true;
      }
    }
    this.monitor.noteLetters(letters.hasBlocked);
    return hasMore;
  }

  #canPartitionGoOn(): boolean {
    return this.backlog
      .assignedPartitions()
      .some(
        ({ hasWork, isDraining, due, label }) =>
          hasWork && !isDraining && due <= performance.now() && !this.#running.has(label),
      );
  }

  #endStep(queue: Retries, step: Step): void {
    this.monitor.endStep(queue, step);
    if (step.isOnOtherServer) {
      this.mark.lose(queue.server);
    }
    if (step.isOutage) {
      this.#outageUntil = performance.now() + step.waitMs;
    }
  }
}
