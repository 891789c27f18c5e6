/** How often work may begin a call, and which.  Without a window, each call that gets no answer is UNKNOWN. */

import type { Logger } from '../common/policy.js';

const FAILURES_TO_SLOW_DOWN = 3;
const FIRST_PAUSE_MS = 1000;
const LONGEST_PAUSE_MS = 30_000;

export class Pace {
  /** On the clock of performance.now(). */
  nextTry = 0;

  #failures = 0; // since the last answer
  #pauseMs = 0; // 0: full speed
  #unanswered = 0; // like failures, but with the calls that had failed before
  #streaks = 0; // of unanswered calls, since the worker last found nothing due
  #answers = 0; // since the last claim

  constructor(
    private readonly operation: string,
    private readonly logger: Logger,
  ) {}

  get hasFailures(): boolean {
    return this.#failures > 0;
  }

  /**
   * Whether the oldest calls may be the ones that fail.  After a first streak, as at the end of an outage, they get
   * another chance, since their windows end first.
   */
  get takesNewest(): boolean {
    return this.#unanswered >= FAILURES_TO_SLOW_DOWN || this.#streaks > 1;
  }

  /** The most calls for it: one more than were just answered, so that an outage meets few of them. */
  beginClaim(): number {
    const most = this.#unanswered > 0 ? 1 : this.#answers + 1;
    this.#answers = 0;
    return most;
  }

  noteIdle(): void {
    this.#streaks = 0;
  }

  noteStart(): void {
    this.#pauseFor(Math.min(2 * this.#pauseMs, LONGEST_PAUSE_MS));
  }

  /** A few calls that always fail are no outage, and their own backoff holds them back. */
  noteRepeatedFailure(): void {
    this.#countUnanswered();
  }

  /** After a try that has put nothing at risk.  Calls that always fail would otherwise use up every turn. */
  giveTurnBack(): void {
    this.nextTry = 0;
  }

  noteFailure(): void {
    this.#countUnanswered();
    this.#failures += 1;
    if (this.#failures === FAILURES_TO_SLOW_DOWN) {
      this.logger.warn(
        `idem: ${this.operation}: call after call gets no answer; slowing down until one does. ` +
          'If only some tenants or endpoints fail, see independentFailures',
      );
      this.#pauseFor(FIRST_PAUSE_MS);
    }
  }

  noteAnswer(): void {
    if (this.#pauseMs > 0) {
      this.logger.warn(`idem: ${this.operation}: a call has had an answer; back at full speed`);
    }
    this.#failures = 0;
    this.#unanswered = 0;
    this.#answers += 1;
    this.#pauseFor(0);
  }

  #countUnanswered(): void {
    this.#unanswered += 1;
    if (this.#unanswered === FAILURES_TO_SLOW_DOWN) {
      this.#streaks += 1;
    }
  }

  #pauseFor(milliseconds: number): void {
    this.#pauseMs = milliseconds;
    this.nextTry = performance.now() + milliseconds;
  }
}
