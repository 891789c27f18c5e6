/** Logs the held messages of an ordered inbox once for each topic and key, since a busy key can have thousands. */

import { createHash } from 'node:crypto';
import type { Logger } from '../common/policy.js';
import type { Message } from './message.js';

const MAX_KEYS = 10_000; // beyond which the oldest is forgotten

export class HeldKeys {
  readonly #logged = new Set<string>();

  constructor(private readonly logger: Logger) {}

  noteHeld(message: Message): void {
    const digest = digestOf(message);
    if (this.#logged.has(digest)) {
      return;
    }
    if (this.#logged.size === MAX_KEYS) {
      const [oldest = ''] = this.#logged;
      this.#logged.delete(oldest);
    }
    this.#logged.add(digest);
    this.logger.warn(
      `idem: ${String(message)}: held behind a dead letter of its key; ` +
        'further held messages of that key are not logged',
    );
  }

  /** For a message from Kafka, which shows that its key is free again. */
  noteApplied(message: Message): void {
    if (this.#logged.size > 0 && message.key) {
      this.#logged.delete(digestOf(message));
    }
  }
}

/** A key can be large.  A topic's name has no slash. */
function digestOf({ topic, key }: Message): string {
  return createHash('sha256')
    .update(`${topic}/`)
    .update(key ?? '')
    .digest('base64');
}
