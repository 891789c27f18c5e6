/** Waits of the loops that run until a signal aborts. */

export function aborted(signal: AbortSignal): Promise<void> {
  return new Promise((resolve) => {
    if (signal.aborted) {
      resolve();
    }
    signal.addEventListener('abort', () => {
      resolve();
    });
  });
}

/** Waits for the task, but no longer than this, and tells whether it has ended. */
export async function within(milliseconds: number, task: Promise<void>): Promise<boolean> {
  const late = Promise.withResolvers<boolean>();
  const timer = setTimeout(late.resolve, milliseconds, false);
  const hasEnded = await Promise.race([task.then(() => true), late.promise]);
  clearTimeout(timer);
  return hasEnded;
}

/** A sleep that can be cut short, for one sleeper. */
export class Pause {
  #wake: (() => void) | undefined;

  async sleep(milliseconds: number): Promise<void> {
    await within(
      milliseconds,
      new Promise((resolve) => {
        this.#wake = resolve;
      }),
    );
  }

  wake(): void {
    this.#wake?.();
  }
}
