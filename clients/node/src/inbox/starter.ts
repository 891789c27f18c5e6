/** The loop that starts the partitions of one Kafka client.  It runs beside the client, which keeps its group. */

import type { Backlog } from './backlog.js';
import { type Client, describe, type Offsets, permanentFailureOf } from './client.js';
import type { Partition } from './partition.js';
import type { Positions } from './positions.js';
import type { ServerMark } from './server-mark.js';
import type { Monitor } from './status.js';
import type { InboxSteps, TaskStep } from './steps.js';

const PERIOD_MS = 1000; // between two questions that Kafka does not answer

export class Starter<Tx> {
  constructor(
    private readonly steps: InboxSteps<Tx>,
    private readonly positions: Positions<Tx>,
    private readonly backlog: Backlog,
    private readonly mark: ServerMark,
    private readonly monitor: Monitor,
  ) {}

  /** Resolves after closing, or when the partitions have to start again on a new client.  Throws what ends consume. */
  async run(client: Client, closing: AbortSignal): Promise<void> {
    const server = this.mark.current;
    const next = (): Partition | undefined => this.backlog.assignedPartitions().find(needsStart);
    while (!closing.aborted && server !== undefined && server === this.mark.current) {
      const partition = next();
      if (!partition) {
        await this.backlog.changed(PERIOD_MS, () => closing.aborted || next() !== undefined);
      } else if (partition.isReplaced) {
        if (await this.#rewind(client, partition)) {
          this.#warn(partition, 'Kafka has replaced its records; a new client will start at the oldest');
          return;
        }
      } else if (partition.isOutOfRange) {
        this.#warn(partition, `offset ${String(partition.readAt)} is out of range; a new client will start again`);
        return;
      } else {
        await this.#start(client, partition, server);
        this.backlog.wake();
      }
    }
  }

  async #start(client: Client, partition: Partition, server: string): Promise<void> {
    const offsets = await this.#offsetsOf(client, partition);
    if (!offsets) {
      return;
    }
    const step = await this.#step(partition, () => this.positions.start(partition, offsets, server));
    const start = step.result;
    if (step.isOnOtherServer) {
      this.mark.lose(server);
    } else if (start && partition.isAssigned) {
      partition.begin(start, offsets.committed !== undefined);
      client.seek?.(partition);
      if (offsets.committed !== undefined && offsets.committed !== start.offset) {
        const instead = `instead of the group's offset ${String(offsets.committed)}`;
        this.#warn(partition, `starting at offset ${String(start.offset)} ${instead}`);
        partition.uncommitted = { ...partition.id, offset: start.offset };
      }
    }
  }

  /** Stores the dead letter, and leaves the oldest offset for the client's last commit.  Tells whether it has. */
  async #rewind(client: Client, partition: Partition): Promise<boolean> {
    const offsets = await this.#offsetsOf(client, partition);
    if (!offsets) {
      return false;
    }
    const { isDone } = await this.#step(partition, () => this.positions.noteReplaced(partition, offsets.group));
    if (isDone) {
      partition.uncommitted = { ...partition.id, offset: offsets.oldest };
    }
    return isDone === true;
  }

  /** Undefined if it has to be tried again, or if the partition is gone. */
  async #offsetsOf(client: Client, partition: Partition): Promise<Offsets | undefined> {
    try {
      const offsets = await client.offsetsOf(partition.id);
      return partition.isAssigned ? offsets : undefined;
    } catch (error) {
      if (client.isPermanent(error)) {
        throw permanentFailureOf(error);
      }
      if (partition.isAssigned) {
        this.#warn(partition, `Kafka: ${describe(error)}; trying again`);
        this.monitor.endStep(partition, { done: [], waitMs: PERIOD_MS });
        partition.due = performance.now() + PERIOD_MS;
      }
      return undefined;
    }
  }

  async #step<T>(partition: Partition, task: () => Promise<T>): Promise<TaskStep<T>> {
    const subject = `the start of ${partition.label}`;
    this.monitor.beginStep(partition, subject);
    const step = await this.steps.stepTask(partition, subject, task);
    this.monitor.endStep(partition, step);
    if (step.isDone) {
      this.monitor.forget(partition);
    }
    partition.due = performance.now() + step.waitMs;
    return step;
  }

  #warn({ label }: Partition, news: string): void {
    this.steps.transactions.logger.warn(`idem: ${label}: ${news}`);
  }
}

/** The messages of a partition that is out of range may be the last copy, and so are handled first. */
function needsStart({ isReadable, hasWork, due }: Partition): boolean {
  return !isReadable && !hasWork && due <= performance.now();
}
