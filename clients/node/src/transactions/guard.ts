/** Keeps the application's statements within the transaction of their callback. */

import { Misuse } from '../common/faults.js';
import type { Policy } from '../common/policy.js';
import { safeToLog } from '../common/safe-to-log.js';
import type { BorrowedConnection } from './borrowed-connection.js';
import { type Scope, scopes } from './pool.js';

const ROLLBACK = /^\s*(ROLLBACK|ABORT)\b(?!\s+((WORK|TRANSACTION)\s+)?TO\b)/i;
const BEGIN_OR_COMMIT = /^\s*(BEGIN|START\s+TRANSACTION|COMMIT|END)\b/i;
const PLAIN_COMMIT = /^\s*(COMMIT|END)\b(?!\s+AND\s+CHAIN)/i;
const AWAIT = 'await every statement, and use no forEach(async …)';

export class Guard {
  /** It fails the transaction, even if the callback catches it. */
  misuse: Misuse | undefined;
  /** Who has ended the transaction.  Prisma does so after its timeout. */
  endedBy: 'callback' | 'library' | undefined;
  /** From a callback's start until the package has verified the transaction. */
  active = false;
  /** How many statements callbacks have sent. */
  statements = 0;

  readonly #connection: BorrowedConnection;
  readonly #policy: Policy;
  #callbackScope: Scope | undefined;
  #returned = false;
  #committing = false;

  constructor(connection: BorrowedConnection, policy: Policy) {
    this.#connection = connection;
    this.#policy = policy;
    connection.admit = (text) => {
      this.#admit(text);
    };
    connection.onIdle = () => {
      if (this.active && !this.endedBy) {
        // by a COMMIT or ROLLBACK in the middle of a string
        this.endedBy = 'callback';
        connection.abort(); // the statements in its queue would commit by themselves
      }
    };
  }

  async run<T>(scope: Scope, callback: () => T): Promise<Awaited<T>> {
    this.active = true;
    this.#returned = false;
    this.#callbackScope ??= { ...scope };
    const result = await scopes.run(this.#callbackScope, async () => await callback());
    this.#returned = true;
    return result as Awaited<T>;
  }

  refuse(advice: string): never {
    const misuse = new Misuse(advice);
    this.misuse ??= misuse;
    throw misuse;
  }

  #admit(text: string): void {
    const isOfCallback = this.#callbackScope !== undefined && scopes.getStore() === this.#callbackScope;
    if (ROLLBACK.test(text) && !this.#connection.released) {
      this.endedBy ??= isOfCallback ? 'callback' : 'library';
      return;
    }
    if (this.endedBy || this.#connection.released || (isOfCallback && this.#committing)) {
      throw this.#tooLate();
    }
    const [, command] = BEGIN_OR_COMMIT.exec(text) ?? [];
    if (command && (this.active || isOfCallback)) {
      this.refuse(`a callback ran ${command.toUpperCase()}: leave that to idem, or use a savepoint`);
    }
    if (command) {
      if (this.misuse) {
        throw this.misuse;
      }
      this.#committing = true;
      this.endedBy = PLAIN_COMMIT.test(text) ? 'library' : undefined;
    }
    if (isOfCallback) {
      this.statements += 1;
      if (this.#returned) {
        this.refuse(`a statement was sent after its callback had returned: ${AWAIT}`);
      }
    }
  }

  #tooLate(): Error {
    if (!this.#committing) {
      const reason = this.endedBy === 'callback' ? 'a callback rolled back' : 'the transaction was rolled back';
      return safeToLog(new Error(reason));
    }
    const misuse = new Misuse(`a statement came after its transaction had ended, and was not run: ${AWAIT}`);
    this.#policy.logger.error(`idem: ${misuse.message}`); // nobody may be waiting for it
    return misuse;
  }
}
