/** The package's errors of standard classes.  Their messages quote no data, and so may be logged. */

const errors = new WeakSet<object>();

export function own(error: Error): Error {
  errors.add(error);
  return error;
}

export function isOwn(error: object): boolean {
  return errors.has(error);
}
