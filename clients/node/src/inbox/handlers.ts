/** Which events an inbox wants, and the effect of each. */

import { Misuse } from '../common/faults.js';
import { safeToLog } from '../common/safe-to-log.js';
import type { Message } from './message.js';

export const REMEDIES =
  'add an effect for it and requeue this letter, or list it in ignoredTypes and discard the letter';
const EXAMPLE = "{ 'order-placed': credit, 'order-cancelled': debit }";

/**
 * An inbox's handler, which applies one event in the transaction that also stores the event's id. It may run several
 * times, but commits only once, so it must do nothing outside `tx`. The rules of {@link Work} hold for it.
 *
 * If it throws, the transaction is rolled back, and the error decides what follows:
 *
 * - After a `SyntaxError`, a `RangeError` or a data exception of the database, the message becomes a dead letter at
 *   once. That includes a stack overflow, and a Protobuf record that is cut off or lacks a required field. For other
 *   damage, protobufjs and `@bufbuild/protobuf` throw a plain `Error`, which gets `maxAttempts`.
 * - An outage of the database or a deadlock is retried without limit.
 * - A timeout, a failed `fetch` or system call, or an error with a `response` gets at least 20 attempts, which take
 *   about 15 minutes. So do Kafka's retriable errors, and a schema registry's status 429 or 5xx.
 * - A configuration error stops the consumer: a missing table, privilege or module, a `ReferenceError` or a
 *   {@link Misuse}.
 * - After any other error, the message becomes a dead letter when it has had `maxAttempts`.
 *
 * @typeParam Tx - The database library's transaction, which callbacks get.
 * @param tx - The open transaction.
 * @param message - The Kafka record.
 * @returns A promise if it is asynchronous. Its value is ignored.
 *
 * @category Consumers
 */
export type Effect<Tx> = (tx: Tx, message: Message) => unknown;

/**
 * The handlers of an inbox: one {@link Effect} for all events, or a plain object with one for each event type. The type
 * is in the header `ce_type`. With an object, an event becomes a dead letter if it lacks that header, or if its type
 * has no handler and is not in {@link InboxOptions.ignoredTypes}.
 *
 * @typeParam Tx - The database library's transaction, which callbacks get.
 *
 * @category Consumers
 */
export type Effects<Tx> = Effect<Tx> | Readonly<Record<string, Effect<Tx>>>;

export class Handlers<Tx> {
  readonly #forAll: Effect<Tx> | undefined;
  readonly #byType = new Map<string, Effect<Tx>>();
  readonly #ignored: ReadonlySet<string>;

  constructor(effects: Effects<Tx>, eventType: string | undefined, ignoredTypes: readonly string[] = []) {
    if (eventType !== undefined && typeof eventType !== 'string') {
      throw new Misuse(`eventType is one type: for several, pass an object in place of the effect, like ${EXAMPLE}`);
    }
    if (typeof effects !== 'function') {
      requireMapping(effects, eventType);
      this.#byType = new Map(Object.entries(effects));
    } else if (eventType === undefined) {
      this.#forAll = effects;
    } else {
      this.#byType.set(eventType, effects);
    }
    requireIgnorable(ignoredTypes, this.types);
    this.#ignored = new Set(ignoredTypes);
  }

  /** Empty if one effect gets all events. */
  get types(): string[] {
    return [...this.#byType.keys()].sort();
  }

  /** Whether the message has a type, but none with an effect. */
  isOfOtherType(message: Message): boolean {
    return !this.#forAll && typeOf(message) !== '' && !this.#byType.has(typeOf(message));
  }

  skips(message: Message): boolean {
    return this.#ignored.size > 0 && this.#ignored.has(typeOf(message));
  }

  requireType(message: Message): void {
    if (!this.#forAll && typeOf(message) === '') {
      throw safeToLog(new SyntaxError('no ce_type header'));
    }
  }

  apply(tx: Tx, message: Message): unknown {
    const effect = this.#forAll ?? this.#byType.get(typeOf(message));
    if (effect) {
      return effect(tx, message);
    }
    if (this.isOfOtherType(message) && !this.skips(message)) {
      throw safeToLog(new RangeError(`the type ${quotedTypeOf(message)} has no effect: ${REMEDIES}`));
    }
    throw new Misuse("a callback has changed a message's ce_type");
  }
}

function typeOf(message: Message): string {
  return message.header('ce_type')?.toString() ?? '';
}

function quotedTypeOf(message: Message): string {
  return JSON.stringify(typeOf(message).slice(0, 200));
}

function requireIgnorable(ignoredTypes: readonly string[], handled: string[]): void {
  if (!Array.isArray(ignoredTypes) || ignoredTypes.some((type) => typeof type !== 'string' || type === '')) {
    throw new Misuse("ignoredTypes is an array of types, like ['order-viewed']");
  }
  if (handled.length === 0 && ignoredTypes.length > 0) {
    throw new Misuse(`ignoredTypes needs eventType, or an object in place of the effect, like ${EXAMPLE}`);
  }
  const both = handled.find((type) => ignoredTypes.includes(type));
  if (both !== undefined) {
    throw new Misuse(`the type ${JSON.stringify(both)} has an effect, and so can't be in ignoredTypes`);
  }
}

function requireMapping(effects: object | undefined, eventType: string | undefined): void {
  const entries = Array.isArray(effects) ? [] : Object.entries(effects ?? {});
  if (entries.length === 0 || entries.some(([type, effect]) => type === '' || typeof effect !== 'function')) {
    throw new Misuse(`the effect must be a function, or a plain object with one for each event type, like ${EXAMPLE}`);
  }
  if (eventType !== undefined) {
    throw new Misuse('an object of effects names its types: leave out eventType');
  }
}
