/**
 * KafkaJS overwrites an offset that is out of range, and has no event or option for that.  Nor can its consumer be
 * asked for the committed offsets.  So the method that does it is wrapped, without a change for other consumers.
 */

import type { Policy } from '../../common/policy.js';
import type { Offset, TopicPartition } from '../partition.js';
import { loadedPrototypes } from './kafkajs-modules.js';

const MODULE = /kafkajs[\\/]src[\\/]consumer[\\/]offsetManager[\\/]index\.js$/;

interface OffsetManager {
  memberId: string;
  cluster: {
    fetchTopicsOffset(
      topics: { topic: string; partitions: { partition: number }[]; fromBeginning: boolean }[],
    ): Promise<[{ partitions: [{ offset: string }] }]>;
  };
  nextOffset(topic: string, partition: number): { toString(): string };
  setDefaultOffset: (this: OffsetManager, where: TopicPartition) => Promise<void>;
}

/** By the id of the group's member. */
export const resetListeners = new Map<string, (next: Offset, oldest: bigint) => void>();
const wrapped = new WeakSet<OffsetManager>();

export function observeResets(policy: Policy): void {
  const prototypes = loadedPrototypes<OffsetManager>(MODULE, 'setDefaultOffset', 'nextOffset');
  if (prototypes.length === 0) {
    policy.guardIsOff(
      "KafkaJS's OffsetManager can't be found, as in a bundle",
      'only KafkaJS logs that Kafka has deleted unread records, and without their offsets',
    );
  }
  for (const prototype of prototypes.filter((one) => !wrapped.has(one))) {
    wrapped.add(prototype);
    wrap(prototype);
  }
}

function wrap(prototype: OffsetManager): void {
  const original = prototype.setDefaultOffset;
  prototype.setDefaultOffset = async function ({ topic, partition }) {
    const listener = resetListeners.get(this.memberId);
    if (listener) {
      const offset = BigInt(this.nextOffset(topic, partition).toString());
      const [
        {
          partitions: [oldest],
        },
      ] = await this.cluster.fetchTopicsOffset([{ topic, partitions: [{ partition }], fromBeginning: true }]);
      listener({ topic, partition, offset }, BigInt(oldest.offset));
    }
    await original.call(this, { topic, partition });
  };
}
