/** The package's errors of standard classes.  Their messages quote no data, and so may be logged. */

const errors = new WeakSet<object>();

export function safeToLog(error: Error): Error {
  errors.add(error);
  return error;
}

export function isSafeToLog(error: object): boolean {
  return errors.has(error);
}
