/** How recover and work end a call that they have claimed. */

import { type Duration, intervalOf, millisecondsOf, signedMillisecondsOf } from '../common/duration.js';
import { classify, nameOf } from '../common/faults.js';
import type { Policy } from '../common/policy.js';
import { only } from '../transactions/sql.js';
import type { Answer, NoAnswer } from './answer.js';
import { type Attempts, type Claimed, isSuperseded, ownerOf } from './attempt.js';
import type { Attempt } from './call-options.js';
import { NotSent } from './not-sent.js';
import { RETRY_MS } from './retries.js';

const SHORTEST_DELAY_MS = 1000;
const LONGEST_DELAY_MS = millisecondsOf('delay', '365d');

/** 'failed alone' is no sign of an outage: the call had failed before, or it stays due with independentFailures. */
export type Ending = 'answered' | 'failed' | 'failed alone';

/** Stores what has come of sending.  The backoff of a call that keeps failing grows up to longestBackoff. */
export async function endCall<Tx, Context, Result>(
  attempts: Attempts<Tx, Context, Result>,
  call: Claimed<Context>,
  answer: Answer<Result>,
  longestBackoff?: Duration,
): Promise<Ending> {
  if ('result' in answer) {
    const mayDefer = attempts.ending !== undefined && attempts.mayRepeat; // in work, with a window
    const hold = (cause: unknown): Promise<void> =>
      deferUnsettled(attempts, call.attempt, cause, 'hold', longestBackoff);
    try {
      await attempts.finish(call.attempt, answer, mayDefer ? hold : undefined);
    } catch (error) {
      if (mayDefer && !attempts.transactions.isAbandoned && classify(error) !== 'transient') {
        await deferUnsettled(attempts, call.attempt, error, 'backoff', longestBackoff);
      }
      throw error;
    }
    return 'answered';
  }
  const staysDue = answer.unsent !== undefined || attempts.mayRepeat;
  if (staysDue) {
    attempts.warn(call.attempt, answer.reason);
    const ending = await attempts.storeAsOwner(
      call.attempt,
      answer,
      () => defer(attempts, call.attempt, answer, longestBackoff),
      answer.unsent !== undefined,
    );
    return ending ?? 'failed';
  }
  await attempts.finish(call.attempt, answer);
  return 'failed';
}

/** Without this, the attempt would count towards idem.max_tries, and no metric would show that the call fails. */
async function deferUnsettled<Tx, Context, Result>(
  attempts: Attempts<Tx, Context, Result>,
  attempt: Attempt<Context>,
  cause: unknown,
  kind: 'hold' | 'backoff',
  longestBackoff?: Duration,
): Promise<void> {
  const reason = `respond or settle failed: ${nameOf(cause)}`;
  try {
    await (kind === 'hold'
      ? holdCall(attempts, attempt, reason, longestBackoff)
      : defer(attempts, attempt, { reason }, longestBackoff));
  } catch (error) {
    if (!isSuperseded(error)) {
      attempts.warn(attempt, `the call could not be deferred: ${nameOf(error)}`);
    }
  }
}

/** Keeps other workers from the call for at least as long as its attempt repeats the completing transaction. */
async function holdCall<Tx, Context, Result>(
  { transactions, timeout }: Attempts<Tx, Context, Result>,
  attempt: Attempt<Context>,
  reason: string,
  longestBackoff?: Duration,
): Promise<void> {
  const owner = ownerOf(attempt);
  await transactions.run(
    ({ sql }) => sql`
      SELECT 1 FROM idem_hold_call(${owner.principal}::text, ${owner.key}::text, ${owner.attempt}::text::bigint,
        ${reason}::text, ${`${String(RETRY_MS)} milliseconds`}::text::interval, ${timeout}::text::interval,
        ${intervalOf('backoff', longestBackoff)}::text::interval)`,
  );
}

function defer<Tx, Context, Result>(
  attempts: Attempts<Tx, Context, Result>,
  attempt: Attempt<Context>,
  answer: NoAnswer,
  longestBackoff?: Duration,
): Promise<Ending> {
  const { transactions } = attempts;
  const owner = ownerOf(attempt);
  const ownDelay = delayOf(answer, transactions.policy);
  const maxDelay = ownDelay ? null : intervalOf('backoff', longestBackoff);
  return transactions.run(async ({ sql }) => {
    const { failed } = only(
      await sql<{ failed: string }>`
      SELECT idem_defer(${owner.principal}::text, ${owner.key}::text, ${owner.attempt}::text::bigint,
        ${answer.reason}::text, ${ownDelay ?? attempts.backoff}::text::interval, ${maxDelay}::text::interval,
        ${String(answer.unsent !== undefined)}::text::boolean)::text AS failed`,
    );
    return failed === 'true' || attempts.options.independentFailures ? 'failed alone' : 'failed';
  });
}

/** The delay of a NotSent as an SQL interval.  One that is computed from a Retry-After header can be anything. */
function delayOf({ unsent }: NoAnswer, policy: Policy): string | undefined {
  if (!(unsent instanceof NotSent) || unsent.delay === undefined) {
    return undefined;
  }
  const wanted = signedMillisecondsOf(unsent.delay);
  if (wanted === undefined) {
    policy.warnOnce("the delay of NotSent needs a number and a unit, like '30s', so the backoff is used in its place");
    return undefined;
  }
  return `${String(Math.min(Math.max(wanted, SHORTEST_DELAY_MS), LONGEST_DELAY_MS))} milliseconds`;
}
