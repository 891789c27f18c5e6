/** Which requeued letters are an inbox's own.  Other inboxes may have the same name, and even the same topic. */

import type { Policy } from '../common/policy.js';
import type { Sql } from '../transactions/sql.js';
import type { Message } from './message.js';
import { mayTakeFrom, take, takeFrom } from './statements.js';

const PASS_OVER_MS = 60_000;
const PEEK_MS = 20_000;        // between two checks for letters of other topics
const UNCLAIMED_MS = 60_000;   // after which such a letter is logged

/** Rolls back the transaction that has taken another inbox's letter. */
export class ForeignLetter extends Error {
  constructor(readonly endsTurn: boolean) {
    super('the letter is for another inbox');
  }
}

export class OwnLetters {
  #mayTakeFrom = false;
  #passedOver: Message['eventId'][] = [];
  #forgetAt = 0;
  #peekAt = performance.now() + PEEK_MS;
  #waiting: { id: string; since: number } | undefined;

  /** topics gives null for all. */
  constructor(private readonly topics: () => string[] | null, private readonly policy: Policy) {}

  /** The next letter that is due.  Throws ForeignLetter if it turns out to be another inbox's. */
  async take(sql: Sql, consumer: string, isOfOtherType: (letter: Message) => boolean): Promise<Message | undefined> {
    const topics = this.topics();
    this.#mayTakeFrom ||= await mayTakeFrom(sql);
    const letter = await (this.#mayTakeFrom ? takeFrom(sql, consumer, topics, this.#passedOver) : take(sql, consumer));
    if (letter && ((topics && !topics.includes(letter.topic)) || isOfOtherType(letter))) {
      this.#passOver(letter, consumer);
      throw new ForeignLetter(!this.#mayTakeFrom);
    }
    if (!letter && topics && this.#mayTakeFrom && performance.now() >= this.#peekAt) {
      await this.#peekAtOtherTopics(sql, consumer, topics);
    }
    // Not before the end of the queue, which a long run of others' letters would otherwise hide.
    if (!letter && performance.now() > this.#forgetAt) {
      this.#passedOver = [];
    }
    return letter;
  }

  /** A consumer may not read the table, so it takes the next letter of any topic, and rolls back. */
  async #peekAtOtherTopics(sql: Sql, consumer: string, topics: string[]): Promise<void> {
    const now = performance.now();
    this.#peekAt = now + PEEK_MS;
    const letter = await takeFrom(sql, consumer, null, this.#passedOver);
    if (!letter) {
      this.#waiting = undefined;
      return;
    }
    const id = String(letter.eventId);
    if (this.#waiting?.id !== id) {
      this.#waiting = { id, since: now };
    } else if (now - this.#waiting.since >= UNCLAIMED_MS && !topics.includes(letter.topic)) {
      this.policy.warnOnce(`a requeued letter of ${consumer} has waited for a minute, and this consumer does not read `
        + `its topic ${letter.topic}: if no other one does, call handleRequeued`);
    }
    throw new ForeignLetter(true);
  }

  #passOver(letter: Message, consumer: string): void {
    if (!this.#mayTakeFrom) {
      this.policy.warnOnce(`a requeued letter of ${consumer} has another topic or ce_type, and holds up the others `
        + "until its own inbox takes it: update idem's SQL, and run idem.grant_rights again");
      return;
    }
    if (this.#passedOver.length === 0) {
      this.#forgetAt = performance.now() + PASS_OVER_MS;
      this.policy.logger.warn(`idem: ${String(letter)} has another ce_type; `
        + `it stays requeued, like all such letters, for another inbox named ${consumer}`);
    }
    this.#passedOver.push(letter.eventId);
  }
}
