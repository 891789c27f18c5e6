// Runs work 5 seconds after its last run has ended.  stop waits for a run that is under way.

export function repeat(name, work) {
  let running;
  const timer = setTimeout(() => { running = run(); }, 5000);

  async function run() {
    try {
      await work();
    } catch (error) {
      // There is one error for each call that failed.  Its message could quote data.
      for (const failure of error.errors ?? [error]) {
        const cause = failure.cause ?? failure;
        console.error(`${name}: ${cause.code ?? cause.name}`);
      }
    }
    timer.refresh();
  }

  return {
    async stop() {
      await running;
      clearTimeout(timer);
    },
  };
}
