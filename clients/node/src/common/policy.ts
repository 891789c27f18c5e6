import { Misuse, nameOf } from './faults.js';

/**
 * Takes the package's log. `console`, pino and winston all fit.
 *
 * @category Setup
 */
export interface Logger {
  /**
   * Logs a fault that the package handles, such as a retry or a dead letter, or a probable mistake in the program.
   *
   * @param line - The text, which may end in a stack trace.
   */
  warn(line: string): void;

  /**
   * Logs a fault that somebody must look at, such as a payment whose result could not be stored.
   *
   * @param line - The text, which may end in a stack trace.
   */
  error(line: string): void;

  /**
   * Logs what needs no attention. Without this method, such lines are left out. They are also left out if it takes
   * more parameters than `warn`, as `info(fields, text)` does. If it fails, that changes no outcome.
   * The package passes one string. If yours has other parameters, declare their types.
   */
  info?: LineFunction | AnyFunction;
}

type LineFunction = (line: string) => void;

/**
 * Any function fits, and so does any call. TypeScript infers no parameter from a generic and a plain overload
 * together, and `Parameters` of the last one is `never`. So in a union, both come from the other member.
 */
// eslint-disable-next-line @typescript-eslint/consistent-type-definitions -- so that declarations can inline it
type AnyFunction = {
  // eslint-disable-next-line @typescript-eslint/no-explicit-any -- with unknown, only some functions would fit
  <Rest extends unknown[]>(first: any, ...rest: Rest): void;
  (...values: never): void;
};

/** A logger needs only warn and error, so its member info may be meant for something else. */
export function logInfo(logger: Logger, line: string): void {
  if (typeof logger.info !== 'function' || logger.info.length > Math.max(logger.warn.length, 1)) {
    return;
  }
  const info: (line: string) => unknown = logger.info.bind(logger);
  new Promise((resolve) => {
    resolve(info(line));
  }).catch(() => undefined); // it may throw, or reject
}

/** How the package treats code that is probably a mistake, and errors that it does not throw. */
export class Policy {
  #warned = new Set<string>();

  constructor(
    readonly logger: Logger,
    readonly strict: boolean,
    readonly onError?: (error: unknown) => unknown,
  ) {}

  strictCopy(): Policy {
    const copy = new Policy(this.logger, true, this.onError);
    copy.#warned = this.#warned;
    return copy;
  }

  /** A failure of the hook changes no outcome, and nothing waits for it. */
  callErrorHook(error: unknown): void {
    new Promise((resolve) => {
      resolve(this.onError?.(error));
    }).catch((another: unknown) => {
      this.logger.error(`idem: onError threw ${nameOf(another)}`);
    });
  }

  warnOnce(advice: string): void {
    if (!this.#warned.has(advice)) {
      this.#warned.add(advice);
      this.logger.warn(`idem: ${advice}`);
    }
  }

  /** For a private part of a library, which any release may drop.  Not even strict refuses to go on without it. */
  guardIsOff(cause: string, consequence: string): void {
    this.warnOnce(`a guard is off, since ${cause}: ${consequence}`);
  }

  /** For what a program may do on purpose, unless it is strict. */
  warnOrRefuse(advice: string): void {
    if (this.strict) {
      throw new Misuse(advice);
    }
    this.warnOnce(`${advice}. The option strict refuses this`);
  }
}
