/** The consumer groups of this process.  Two inboxes in one would each get only some of a topic's partitions. */

import { Misuse } from '../common/faults.js';
import type { Policy } from '../common/policy.js';
import type { Monitor } from './status.js';

const ADVICE = 'use one inbox with an effect for each event type, or a group for each inbox';

interface Group {
  name: string;
  /** Equal only on the same cluster, but it may differ there too. */
  cluster: string;
}

const groups = new Map<Membership, Group>();

/** Of one call of consume, until it begins to end.  inbox stands for the name and the event types. */
export class Membership {
  constructor(
    private readonly inbox: string,
    private readonly topics: string[],
    private readonly policy: Policy,
    private readonly ending: AbortSignal,
    private readonly monitor: Monitor,
  ) {
    ending.addEventListener('abort', () => groups.delete(this));
  }

  /** For a client that has learned its group, before it delivers records. */
  enter(group: Group): void {
    if (this.ending.aborted) {
      return;
    }
    const rivals = [...groups].filter(([other, { name }]) => name === group.name && this.#competesWith(other));
    const conflict = `another inbox already reads this topic in the group "${group.name}", so each would miss events`;
    if (rivals.some(([, { cluster }]) => cluster === group.cluster)) {
      throw new Misuse(`${conflict}: ${ADVICE}`);
    }
    if (rivals.length > 0) {
      this.policy.warnOnce(`${conflict}, unless they are on different clusters: ${ADVICE}`);
    }
    groups.set(this, group);
  }

  /** For a client that has joined its group, or whose heartbeat was answered. */
  confirm(): void {
    this.monitor.inGroup();
  }

  lose(): void {
    this.monitor.outOfGroup();
  }

  #competesWith(other: Membership): boolean {
    return other.inbox !== this.inbox && other.topics.some((topic) => this.topics.includes(topic));
  }
}
