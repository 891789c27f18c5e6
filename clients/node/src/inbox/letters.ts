/** Which requeued letters are an inbox's own.  Others of its name may read other topics, or be of a newer release. */

import type { Logger } from '../common/policy.js';
import type { Sql } from '../transactions/sql.js';
import { REMEDIES } from './handlers.js';
import type { Message } from './message.js';
import { take } from './statements.js';

const LEAVE_REQUEUED_MS = 60_000;

/** Rolls back the transaction that has taken another inbox's letter. */
export class ForeignLetter extends Error {
  constructor() {
    super('the dead letter is for another inbox');
  }
}

/** What consume remembers until no letter is left to take. */
interface Round {
  /** The next letter is of the partition after this one's. */
  last?: Message;
  blocked: Message['eventId'][];
}

export class OwnLetters {
  #round: Round = { blocked: [] };
  #hasBlocked = false;
  #leftRequeued: Message['eventId'][] = [];
  #forgetAt = 0;

  /** topics gives null for all. */
  constructor(
    private readonly topics: () => string[] | null,
    private readonly logger: Logger,
  ) {}

  /** From a blocked letter until the end of a round that has had none. */
  get hasBlocked(): boolean {
    return this.#hasBlocked;
  }

  /** Lets partitions take turns. */
  continueAfterPartitionOf(letter: Message): void {
    this.#round.last = letter;
  }

  /** Defers a letter that has met another transaction, until the round ends. */
  deferToNextRound(letter: Message): void {
    this.#hasBlocked = true;
    this.#round.blocked.push(letter.eventId);
  }

  endRound(): void {
    this.#hasBlocked = this.#round.blocked.length > 0;
    this.#round = { blocked: [] };
  }

  /** The next letter that is due.  Throws ForeignLetter if it turns out to be another inbox's. */
  async take(
    sql: Sql,
    consumer: string,
    server: string | undefined,
    isOfOtherType: (letter: Message) => boolean,
  ): Promise<Message | undefined> {
    const { blocked, last } = this.#round;
    const letter = await take(sql, consumer, this.topics(), [...this.#leftRequeued, ...blocked], last, server);
    if (letter && isOfOtherType(letter)) {
      this.#leaveRequeued(letter, consumer);
      throw new ForeignLetter();
    }
    // Not before the end of the queue, which a long run of others' letters would otherwise hide.
    if (!letter && performance.now() > this.#forgetAt) {
      this.#leftRequeued = [];
    }
    return letter;
  }

  #leaveRequeued(letter: Message, consumer: string): void {
    if (this.#leftRequeued.length === 0) {
      this.#forgetAt = performance.now() + LEAVE_REQUEUED_MS;
      this.logger.warn(
        `idem: ${String(letter)} has another ce_type; it stays requeued, like all such dead letters: ` +
          `unless a newer version or another inbox named ${consumer} takes that type, ${REMEDIES} ` +
          'with inbox_discard, as in "Add a type" in docs/changing-consumers.md',
      );
    }
    this.#leftRequeued.push(letter.eventId);
  }
}
