/** Tells which library an application's consumer is of. */

import { Misuse } from '../../common/faults.js';
import type { Policy } from '../../common/policy.js';
import type { Client } from '../client.js';
import { type KafkaJsConsumer, onKafkaJs } from './kafkajs.js';
import { onPlatformatic, type PlatformaticConsumer } from './platformatic.js';

export function clientOf(consumer: unknown, policy: Policy): Client {
  const has = (member: string): boolean => typeof consumer === 'object' && consumer !== null && member in consumer;
  if (has('run')) {
    if (isConfluent(consumer as KafkaJsConsumer)) {
      throw new Misuse(
        "consume can't use the consumer of @confluentinc/kafka-javascript that create returns: " +
          'run it yourself, and call inbox.handle({ topic, partition, ...message }) in its eachMessage',
      );
    }
    return onKafkaJs(consumer as KafkaJsConsumer);
  }
  if (has('consume') && has('close')) {
    return onPlatformatic(consumer as PlatformaticConsumer, policy);
  }
  throw new Misuse(
    'consume needs a consumer of KafkaJS or @platformatic/kafka, not a promise, from create: ' +
      'with another client, call inbox.handle for each record',
  );
}

/** Confluent's client imitates KafkaJS, but its getter events throws "Not implemented". */
function isConfluent(consumer: Partial<KafkaJsConsumer>): boolean {
  try {
    return consumer.events === undefined;
  } catch {
    return true;
  }
}
