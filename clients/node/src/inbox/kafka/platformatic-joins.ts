/** Follows the joins of a consumer of @platformatic/kafka.  Its events would not show when each begins, or fails. */

import { subscribe, unsubscribe } from 'node:diagnostics_channel';

const CHANNEL = 'tracing:plt:kafka:consumer:group';
/** A join that takes longer is taken to hang.  The client's default rebalanceTimeout is a little less. */
const MAX_JOIN_MS = 120_000;

interface Trace {
  client?: unknown;
  operation?: string;
}

export class Joins {
  #deadline = 0;

  constructor(private readonly consumer: object) {
    subscribe(`${CHANNEL}:start`, this.#onStart);
    subscribe(`${CHANNEL}:asyncStart`, this.#onResult);
  }

  isUnderWay(): boolean {
    return performance.now() < this.#deadline;
  }

  close(): void {
    unsubscribe(`${CHANNEL}:start`, this.#onStart);
    unsubscribe(`${CHANNEL}:asyncStart`, this.#onResult);
  }

  readonly #onStart = (trace: unknown): void => {
    if (this.#isOfJoin(trace as Trace)) {
      this.#deadline = performance.now() + MAX_JOIN_MS;
    }
  };

  readonly #onResult = (trace: unknown): void => {
    if (this.#isOfJoin(trace as Trace)) {
      this.#deadline = 0;
    }
  };

  #isOfJoin({ client, operation }: Trace): boolean {
    return client === this.consumer && operation === 'joinGroup';
  }
}
