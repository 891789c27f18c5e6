/** Which events an inbox wants, and the effect of each. */

import { Misuse } from '../common/faults.js';
import type { Logger } from '../common/policy.js';
import { safeToLog } from '../common/safe-to-log.js';
import type { Message } from './message.js';

const LOGGED_TYPES = 100;   // for each consumer, since a producer could make up any number
const EXAMPLE = "{ 'order-placed': credit, 'order-cancelled': debit }";

export type Effect<Tx> = (tx: Tx, message: Message) => unknown;

/** One effect, or one for each ce_type. */
export type Effects<Tx> = Effect<Tx> | Readonly<Record<string, Effect<Tx>>>;

/** By consumer. */
const loggedTypes = new Map<string, Set<string>>();

export class Handlers<Tx> {
  readonly #forAll: Effect<Tx> | undefined;
  readonly #byType = new Map<string, Effect<Tx>>();

  constructor(effects: Effects<Tx>, eventType: string | undefined) {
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
  }

  /** Empty if one effect gets all events. */
  get types(): string[] {
    return [...this.#byType.keys()].sort();
  }

  skips(message: Message): boolean {
    return !this.#forAll && typeOf(message) !== '' && !this.#byType.has(typeOf(message));
  }

  requireType(message: Message): void {
    if (!this.#forAll && typeOf(message) === '') {
      throw safeToLog(new SyntaxError('no ce_type header'));
    }
  }

  apply(tx: Tx, message: Message): unknown {
    const effect = this.#forAll ?? this.#byType.get(typeOf(message));
    if (!effect) {
      throw new Misuse("a callback has changed a message's ce_type");
    }
    return effect(tx, message);
  }
}

/** Once for each type, which reveals one that is misspelt. */
export function logSkipped(logger: Logger, consumer: string, message: Message): void {
  const logged = loggedTypes.get(consumer) ?? new Set();
  const type = JSON.stringify(typeOf(message).slice(0, 200));
  if (!logged.has(type) && logged.size < LOGGED_TYPES) {
    loggedTypes.set(consumer, logged.add(type));
    logger.warn(`idem: ${consumer} skips events of the type ${type}, for which it has no effect`);
  }
}

function typeOf(message: Message): string {
  return message.header('ce_type')?.toString() ?? '';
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
