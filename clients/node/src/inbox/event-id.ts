/** The option eventId, for producers that do not put the id into ce_id. */

import { Misuse } from '../common/faults.js';
import { type Id, textOf } from '../common/values.js';
import { type KafkaRecord, Message } from './message.js';

/** @inline */
export type FindId = (message: Message) => Uint8Array | Id | null | undefined;

export function withId(message: Message, eventId: KafkaRecord['eventId']): Message {
  const { topic, partition, offset, key, value, headers } = message;
  return new Message({ topic, partition, offset, key, value, headers, eventId });
}

export function identified(message: Message, findId: FindId): Message {
  const id = findId(message);
  if (id instanceof Promise) {
    throw new Misuse('eventId must return the id itself, not a promise');
  }
  // An id of another type may come from the body, and so is the message's fault.
  return withId(message, id instanceof Uint8Array ? id : textOf('the result of eventId', id));
}

/** It may be from before the function was added or repaired, and then a duplicate has a letter too. */
export function identifiedLetter(letter: Message, findId: FindId): Message {
  const found = identified(withId(letter, letter.header('ce_id')), findId);
  return found.eventId?.length ? found : letter;
}
