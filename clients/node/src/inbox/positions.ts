/** A member's positions in the database, as docs/internals/positions.md describes them. */

import { nameOf } from '../common/faults.js';
import type { Transactions } from '../transactions/transactions.js';
import { bounded } from './bounded-wait.js';
import type { Offsets } from './client.js';
import type { Partition, Position, Start } from './partition.js';
import { advance, noteReplaced, start } from './position-statements.js';
import { OtherServer, type ServerMark } from './server-mark.js';

export class Positions<Tx> {
  /** The last that has started of each label.  It may have been revoked since. */
  readonly #partitions = new Map<string, Partition>();
  /**
   * The member's mark when a position was stored.  After a change it is sent again, since only that tells how far the
   * member had come without a commit to Kafka.
   */
  readonly #stored = new WeakMap<Position, string | null>();
  /** Transactions take turns, since an old position that came after a start could move it forward again. */
  #turn: Promise<unknown> = Promise.resolve();

  constructor(
    private readonly transactions: Transactions<Tx>,
    private readonly consumer: string,
    private readonly mark: ServerMark,
  ) {}

  /** Throws OtherServer unless the server has that mark. */
  start(partition: Partition, offsets: Offsets, server: string): Promise<Start> {
    return this.#inTurn(async () => {
      await this.#store([...this.#partitions.values()].filter(({ label }) => label === partition.label));
      const started = await this.transactions.run(async ({ sql }) => {
        const answer = await start(bounded(sql), this.consumer, partition.id, offsets);
        if (answer.server !== server) {
          throw new OtherServer();
        }
        return answer;
      });
      this.#partitions.set(partition.label, partition);
      return started;
    });
  }

  noteReplaced({ id }: Partition, group: string): Promise<void> {
    return this.transactions.run(({ sql }) => noteReplaced(bounded(sql), this.consumer, id, group));
  }

  /** For the partitions that have moved.  A failure is logged, and leaves them for the next call. */
  async store(): Promise<void> {
    try {
      await this.#inTurn(() => this.#store([...this.#partitions.values()]));
      this.#forgetRevoked();
    } catch (error) {
      this.transactions.logger.warn(`idem: ${this.consumer} could not store its positions: ${nameOf(error)}`);
    }
  }

  async #store(partitions: Partition[]): Promise<void> {
    const mark = this.mark.current ?? null;
    const positions = partitions.flatMap((partition) => this.#unstoredOf(partition) ?? []);
    if (positions.length > 0) {
      await this.transactions.run(({ sql }) => advance(bounded(sql), this.consumer, positions));
    }
    for (const position of positions) {
      this.#stored.set(position, mark);
    }
  }

  #unstoredOf({ position }: Partition): Position | undefined {
    return position && this.#stored.get(position) !== (this.mark.current ?? null) ? position : undefined;
  }

  /** Not between two clients, when no other member need have taken over. */
  #forgetRevoked(): void {
    const all = [...this.#partitions.values()];
    if (all.some(({ isAssigned }) => isAssigned)) {
      for (const { label } of all.filter((one) => !one.isAssigned && !this.#unstoredOf(one))) {
        this.#partitions.delete(label);
      }
    }
  }

  #inTurn<T>(task: () => Promise<T>): Promise<T> {
    const result = this.#turn.then(task);
    this.#turn = Promise.allSettled([result]);
    return result;
  }
}
