/** Tells which library an application's consumer is of. */

import { Misuse } from '../../common/faults.js';
import type { Policy } from '../../common/policy.js';
import type { Client } from '../client.js';
import { type KafkaJsConsumer, onKafkaJs } from './kafkajs.js';
import { onPlatformatic, type PlatformaticConsumer } from './platformatic.js';

/** Makes a consumer of KafkaJS or @platformatic/kafka. */
export type CreateConsumer = () => { connect: unknown; run: unknown } | { consume: unknown; close: unknown };

export function clientOf(consumer: ReturnType<CreateConsumer>, policy: Policy): Client {
  if ('run' in consumer) {
    return onKafkaJs(consumer as KafkaJsConsumer);
  }
  if ('consume' in consumer) {
    return onPlatformatic(consumer as PlatformaticConsumer, policy);
  }
  throw new Misuse('consume needs a consumer of KafkaJS or @platformatic/kafka');
}
