/** Keeps a consumer out of its group while the database is a copy, where it would take the original's events. */

import { aborted, within } from '../common/waiting.js';
import type { Monitor } from './status.js';
import type { InboxSteps, Retries } from './steps.js';

const PERIOD_MS = 2000; // between two questions

/** Resolves to the server's mark when the database is no copy, or to nothing after ending.  Throws like a step. */
export async function waitWhileInCopy<Tx>(
  steps: InboxSteps<Tx>,
  monitor: Monitor,
  ending: AbortSignal,
): Promise<string | undefined> {
  const { consumer, transactions } = steps;
  const subject = `the start of ${consumer}`;
  const retries: Retries = { uncounted: undefined };
  const ended = aborted(ending);
  const isAborted = (): boolean => ending.aborted;
  let logged: string | null = null;
  while (!isAborted()) {
    monitor.beginStep(retries, subject);
    const { result, ...step } = await steps.stepCopy(retries, subject);
    const reason = result?.reason;
    monitor.endStep(retries, step);
    if (reason !== undefined && reason !== logged) {
      transactions.logger.warn(`idem: ${consumer} ${newsOf(reason)}`);
      monitor.noteCopy(reason !== null);
      logged = reason;
    }
    if (reason === null) {
      return isAborted() ? undefined : result?.server;
    }
    await within(step.waitMs || PERIOD_MS, ended);
  }
  return undefined;
}

function newsOf(reason: string | null): string {
  if (reason === null) {
    return 'goes on: this database no longer counts as a copy';
  }
  return (
    `reads no events: this database is a copy (${reason}), and would take them from the original's consumer group. ` +
    'If it has replaced the original, follow docs/recovery.md, or call idem_resume() if nothing was lost. ' +
    'For tests, see "Make a copy for tests" in docs/backups.md.'
  );
}
