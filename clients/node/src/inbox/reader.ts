/** The life of one Kafka client under consume: it reads, its partitions start, and their progress is made known. */

import { setTimeout as sleep } from 'node:timers/promises';
import { Misuse } from '../common/faults.js';
import type { Logger } from '../common/policy.js';
import { within } from '../common/waiting.js';
import type { Backlog } from './backlog.js';
import { type Client, describe, MissingTopics, permanentFailureOf } from './client.js';
import type { Membership } from './groups.js';
import type { Positions } from './positions.js';
import type { Starter } from './starter.js';

const PERIOD_MS = 1000; // between two commits, and between two transactions that store positions
const STOP_MS = 3000; // for the last of both
const LEAVE_MS = 13_000; // KafkaJS first waits for one or two fetches, by default for up to five seconds each
const MAX_FAILED_COMMITS = 3; // in a row, for a rebalance may cost one

export class Reader<Tx> {
  #lastFailure = '';

  /** fail ends consume, but lets the open transactions finish and their offsets be committed. */
  constructor(
    private readonly topics: string[],
    private readonly backlog: Backlog,
    private readonly membership: Membership,
    private readonly starter: Starter<Tx>,
    private readonly positions: Positions<Tx>,
    private readonly logger: Logger,
    private readonly fail: (error: unknown) => void,
  ) {}

  /** Closes the client at the end, or when it has to be replaced.  Throws what a new one would meet too. */
  async read(client: Client, end: Promise<unknown>): Promise<void> {
    const closing = new AbortController();
    const starting = this.starter.run(client, closing.signal).catch((error: unknown) => {
      this.fail(error);
      return end;
    });
    try {
      await Promise.race([
        client.read(this.topics, this.backlog, this.membership),
        starting,
        this.#keepCommitting(client, closing.signal),
        this.#keepStoring(closing.signal),
        end,
      ]);
    } catch (error) {
      if (error instanceof Misuse) {
        throw error;
      }
      if (client.isPermanent(error)) {
        throw permanentFailureOf(error);
      }
      if (!(error instanceof MissingTopics) || error.message !== this.#lastFailure) {
        this.#logFailure(error);
      }
      this.#lastFailure = describe(error);
    } finally {
      closing.abort();
      await this.#close(client);
    }
  }

  async #close(client: Client): Promise<void> {
    this.membership.lose();
    const committing = this.#commit(client).catch(this.#logFailure);
    this.backlog.clear(); // so that the position which is stored is the one that is committed
    await Promise.all([within(STOP_MS, committing), within(STOP_MS, this.positions.store())]);
    await within(LEAVE_MS, client.close().catch(this.#logFailure));
    this.membership.lose(); // a heartbeat may have come during the commit
    this.backlog.clear(); // and so may an assignment
  }

  /** Rejects when the client is closing, or when it has to be replaced although it still reads. */
  async #keepCommitting(client: Client, closing: AbortSignal): Promise<never> {
    let failures = 0;
    while (failures < MAX_FAILED_COMMITS) {
      await sleep(PERIOD_MS, undefined, { signal: closing });
      if (client.isJoining?.()) {
        continue;
      }
      try {
        await this.#commit(client);
        failures = 0;
      } catch (error) {
        this.#logFailure(error);
        failures += 1;
      }
    }
    throw new Error('commits keep failing; taking a new client');
  }

  /** Rejects when the client is closing.  It is a loop of its own, so that the database holds up no commit. */
  async #keepStoring(closing: AbortSignal): Promise<never> {
    let assigned = this.backlog.assignedPartitions();
    // The next owner of a partition is about to start it.
    const cannotWait = (): boolean => closing.aborted || assigned.some(({ isAssigned }) => !isAssigned);
    for (;;) {
      await this.backlog.changed(PERIOD_MS, cannotWait);
      closing.throwIfAborted();
      assigned = this.backlog.assignedPartitions();
      await this.positions.store();
    }
  }

  #commit(client: Client): Promise<void> {
    return this.backlog.commit((offsets) => client.commit(offsets));
  }

  readonly #logFailure = (error: unknown): void => {
    this.logger.warn(`idem: Kafka: ${describe(error)}`);
  };
}
