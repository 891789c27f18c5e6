/** The transaction in which work and recover claim due calls, and what follows if it fails. */

import { classify, isSetback, nameOf } from '../common/faults.js';
import { only } from '../transactions/sql.js';
import type { Transaction } from '../transactions/transaction.js';
import { VersionCheck } from '../transactions/version.js';
import { attemptOf, type Attempts, type Claimed } from './attempt.js';
import type { Attempt } from './call-options.js';
import type { RecordRow } from './record.js';

export const SEE_NAMESPACES = 'see "Calls of another namespace" in docs/troubleshooting.md';

/** How far one such transaction has come, also if it has failed. */
export class Claim<Context> {
  /** From the moment at which their marks may be committed.  Unless they are confirmed, endCall takes those back. */
  calls: Claimed<Context>[] = [];
  /** A record that may not be sent again comes alone. */
  unknown: RecordRow | undefined;
  /** Whether its claim has failed, but the next one will not meet it. */
  isPostponed = false;
  /** Undefined: the database was not asked. */
  copyReason: string | null | undefined;
  hasOtherNamespace = false;

  constructor(
    readonly maxCalls = 1,
    readonly takesNewest = false,
  ) {}

  /** Of its first record.  Undefined: none was found. */
  get resourceId(): string | undefined {
    return this.calls[0]?.attempt.resourceId ?? this.unknown?.resource;
  }
}

interface ClaimRow extends RecordRow {
  run: 'true' | 'false' | null;
  bookmark: string | null;
  copy_reason: string | null;
  other_namespace: 'true' | 'false';
}

/** work waits in a copy, and searches from a bookmark.  recover fails there, and must pass over nothing. */
export class Claims<Tx, Context, Result> {
  readonly version = new VersionCheck();
  #bookmark: string | null = null;

  constructor(
    readonly attempts: Attempts<Tx, Context, Result>,
    /** Only work has it. */
    private readonly ending?: AbortSignal,
  ) {}

  async take(claim: Claim<Context>): Promise<void> {
    try {
      const outcome = await this.attempts.begin(async (tx) => {
        const attempts = await this.#take(tx, claim);
        claim.calls = attempts.map((attempt) => ({ attempt, confirmed: false, deadline: 0 }));
        return attempts.length > 0 ? { attempts } : { other: null };
      });
      claim.calls = 'other' in outcome ? [] : outcome;
    } catch (error) {
      const isOutage = classify(error) === 'transient' && !isSetback(error);
      if (claim.unknown && !isOutage && !this.attempts.transactions.isAbandoned) {
        claim.isPostponed = await this.#postpone(claim.unknown, error);
      }
      throw error;
    }
  }

  async #take(tx: Transaction<Tx>, claim: Claim<Context>): Promise<Attempt<Context>[]> {
    const { operation, options, timeout, dedupWindow } = this.attempts;
    await this.version.require(tx.sql);
    if (this.ending?.aborted) {
      return []; // the wait for a connection may be long
    }
    const rows = await tx.identified<ClaimRow>`
      SELECT run::text, principal_id AS principal, idempotency_key AS key, attempt::text, resource_id::text AS resource,
        context::text, bookmark::text, copy_reason, other_namespace::text, xid, pid
      FROM idem_claim_calls(${operation}::text, ${options.namespace}::text, ${timeout}::text::interval,
        ${dedupWindow}::text::interval, ${String(claim.maxCalls)}::text::integer, ${this.#bookmark}::text::jsonb,
        ${String(claim.takesNewest)}::text::boolean, ${String(this.ending !== undefined)}::text::boolean)`;
    const last = only(rows.slice(-1));
    this.#bookmark = this.ending ? last.bookmark : null;
    claim.copyReason = last.copy_reason;
    claim.hasOtherNamespace = last.other_namespace === 'true';
    if (last.run === 'false') {
      claim.unknown = last;
      await this.attempts.callUnknown(tx, last.resource);
    }
    return rows.filter(({ run }) => run === 'true').map((row) => attemptOf<Context>(row));
  }

  async #postpone({ principal, key, resource }: RecordRow, cause: unknown): Promise<boolean> {
    const { transactions, operation } = this.attempts;
    try {
      await transactions.run(
        ({ sql }) => sql`SELECT idem_postpone(${principal}::text, ${key}::text, ${nameOf(cause)}::text)::text AS done`,
      );
      return true;
    } catch (error) {
      transactions.logger.warn(`idem: ${operation} ${resource}: could not postpone it: ${nameOf(error)}`);
      return false;
    }
  }
}
