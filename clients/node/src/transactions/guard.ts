/** Keeps the application's statements within the transaction of their callback. */

import type { Checkout } from './checkout.js';
import { Misuse, type Policy } from '../common/faults.js';
import { own } from '../common/own-errors.js';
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

  readonly #checkout: Checkout;
  readonly #policy: Policy;
  #callbackScope: Scope | undefined;
  #returned = false;
  #committing = false;

  constructor(checkout: Checkout, policy: Policy) {
    this.#checkout = checkout;
    this.#policy = policy;
    checkout.admit = (text) => { this.#admit(text); };
    checkout.onIdle = () => {
      if (this.active && !this.endedBy) {   // by a COMMIT or ROLLBACK in the middle of a string
        this.endedBy = 'callback';
        checkout.close();                   // the statements in its queue would commit by themselves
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

  objectTo(advice: string): void {
    try {
      this.#policy.objectTo(advice);
    } catch (misuse) {
      this.#refuse(misuse as Misuse);
    }
  }

  #refuse(misuse: Misuse): never {
    this.misuse ??= misuse;
    throw misuse;
  }

  #admit(text: string): void {
    const isOfCallback = this.#callbackScope !== undefined && scopes.getStore() === this.#callbackScope;
    if (ROLLBACK.test(text) && !this.#checkout.released) {
      this.endedBy ??= isOfCallback ? 'callback' : 'library';
      return;
    }
    if (this.endedBy || this.#checkout.released || (isOfCallback && this.#committing)) {
      throw this.#tooLate();
    }
    const [, command] = BEGIN_OR_COMMIT.exec(text) ?? [];
    if (command && (this.active || isOfCallback)) {
      this.#refuse(new Misuse(`a callback ran ${command.toUpperCase()}: leave that to idem, or use a savepoint`));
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
        this.objectTo(`a statement was sent after its callback had returned: ${AWAIT}`);
      }
    }
  }

  #tooLate(): Error {
    if (!this.#committing) {
      return own(new Error(this.endedBy === 'callback' ? 'a callback rolled back' : 'the transaction was rolled back'));
    }
    const misuse = new Misuse(`a statement came after its transaction had ended, and was not run: ${AWAIT}`);
    this.#policy.logger.error(`idem: ${misuse.message}`);   // nobody may be waiting for it
    return misuse;
  }
}
