import { Misuse, nameOf } from './faults.js';

export interface Logger {
  warn(line: string): void;
  error(line: string): void;
}

/** How the package treats code that is probably a mistake, and errors that it does not throw. */
export class Policy {
  readonly #warned = new Set<string>();

  constructor(readonly logger: Logger, readonly strict: boolean, readonly onError?: (error: unknown) => unknown) {}

  /** A failure of the hook changes no outcome, and nothing waits for it. */
  passOn(error: unknown): void {
    new Promise((resolve) => { resolve(this.onError?.(error)); })
      .catch((another: unknown) => { this.logger.error(`idem: onError threw ${nameOf(another)}`); });
  }

  warnOnce(advice: string): void {
    if (!this.#warned.has(advice)) {
      this.#warned.add(advice);
      this.logger.warn(`idem: ${advice}`);
    }
  }

  /** For what a program may do on purpose, unless it is strict. */
  warnOrRefuse(advice: string): void {
    if (this.strict) {
      throw new Misuse(advice);
    }
    this.warnOnce(`${advice}. The option strict refuses this`);
  }
}
