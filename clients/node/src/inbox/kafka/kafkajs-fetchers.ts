/**
 * KafkaJS has a fetcher for each broker.  When one of them finds between two fetches that the brokers have changed, the
 * client waits for the others and then starts new ones, even if it was told to disconnect meanwhile.  Those would spin
 * and block the event loop.  The start of a fetch shows that no such replacement is pending.
 */

import { EventEmitter, once } from 'node:events';

export class Fetchers {
  /** After a broker has gone, it stays too high until the next rebalance, which delays a stop by one fetch. */
  #betweenFetches = 0;
  readonly #events = new EventEmitter();

  fetchStarted(): void {
    this.#betweenFetches = Math.max(this.#betweenFetches - 1, 0); // a fetcher's first fetch follows no other
    this.#events.emit('stoppable');
  }

  fetchEnded(): void {
    this.#betweenFetches += 1;
  }

  /** All fetchers have ended, and the client starts new ones only if it is still running. */
  stopped(): void {
    this.#betweenFetches = 0;
    this.#events.emit('stoppable');
  }

  /** Waits until the client can safely be disconnected, which is at once while all its fetches are under way. */
  async stoppable(): Promise<void> {
    if (this.#betweenFetches > 0) {
      await once(this.#events, 'stoppable');
    }
  }
}
