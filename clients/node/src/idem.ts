import { replaceDrizzleClient } from './adapters/drizzle.js';
import { requireKnown, warnOfUnknown } from './common/options.js';
import { type Logger, Policy } from './common/policy.js';
import type { Response } from './common/response.js';
import type { Id } from './common/values.js';
import type { Effect, Effects } from './inbox/handlers.js';
import { defineInbox, type Inbox, type InboxClient } from './inbox/inbox.js';
import type { InboxOptions } from './inbox/steps.js';
import { emit, type EmitOptions } from './outbox.js';
import type { CallOptions, ScheduledCallOptions } from './requests/attempt.js';
import { type Call, type CallClient, defineCall } from './requests/call.js';
import { type Body, type Key, once, type OnceOptions, type Work } from './requests/record.js';
import type { Database } from './transactions/database.js';
import { Transactions } from './transactions/transactions.js';

/* eslint-disable @typescript-eslint/no-invalid-void-type -- it is about that type */
type UnlessVoid<Result, Type> = unknown extends Result ? Type
  : [Result, void] extends [void, Result] ? never : Type;
/* eslint-enable @typescript-eslint/no-invalid-void-type */

/** idem on one database.  Tx is the type of the transaction that callbacks get. */
export interface Idem<Tx> {
  /** Runs work once per key, in one transaction.  An exception leaves the key unused. */
  once(
    operation: string, principal: Id, key: Key, request: Body, work: Work<Tx>, options?: OnceOptions,
  ): Promise<Response>;

  /** Defines one kind of external call.  Its type is never if send returns nothing, which would mean no answer. */
  call<Context extends object, Result>(
    operation: string, options: CallOptions<Tx, Context, Result>,
  ): UnlessVoid<Result, Call<Context, Result>>;

  /** Defines a consumer that runs effect once per event. */
  inbox(consumer: string, effect: Effect<Tx>, options?: InboxOptions): Inbox;

  /** Writes an event in tx, and returns its id.  Bytes are sent as they are, null is a tombstone, the rest is JSON. */
  emit(
    tx: Tx, topic: string, key: Id | null, eventType: string, payload: unknown, options?: EmitOptions,
  ): Promise<string>;
}

/* eslint-disable @typescript-eslint/unified-signatures -- the last overloads are there for derived types */
/**
 * What createIdem returns.  It may gain members, unlike Idem, which an application may implement.
 *
 * Parameters and ReturnType see only a method's last overload, so that one has the parameters of Idem's method.
 */
export interface IdemClient<Tx> extends Idem<Tx> {
  /** Defines one kind of external call.  Its type is never if send returns nothing, which would mean no answer. */
  call<Context extends object, Result>(
    operation: string, options: CallOptions<Tx, Context, Result>,
  ): UnlessVoid<Result, Call<Context, Result>> & CallClient<Tx, Context, Result>;

  /** Without prepare, respond, settle or unknown, a call can only be scheduled. */
  call<Context extends object, Result>(
    operation: string, options: ScheduledCallOptions<Tx, Context, Result>,
  ): UnlessVoid<Result, CallClient<Tx, Context, Result>>;

  call<Context extends object, Result>(
    operation: string, options: CallOptions<Tx, Context, Result>,
  ): UnlessVoid<Result, Call<Context, Result>> & CallClient<Tx, Context, Result>;

  /** Defines a consumer that runs an effect once per event: the only one, or the one for the event's ce_type. */
  inbox(consumer: string, effects: Effects<Tx>, options?: InboxOptions): InboxClient;

  inbox(consumer: string, effect: Effect<Tx>, options?: InboxOptions): InboxClient;
}
/* eslint-enable @typescript-eslint/unified-signatures */

export interface IdemOptions {
  /** Default: the console. */
  logger?: Logger;
  /** Refuses what is otherwise logged once, such as a callback that takes a second connection from the pool. */
  strict?: boolean;
  /** For an error tracker: gets each error of send, work or an effect that the package handles and doesn't throw. */
  onError?: (error: unknown) => unknown;
}

export function createIdem<Tx>(database: Database<Tx>, idemOptions: IdemOptions = {}): IdemClient<Tx> {
  const { logger = console, strict = false, onError } = idemOptions;
  const policy = new Policy(logger, strict, onError);
  warnOfUnknown(policy, 'createIdem', idemOptions, 'logger', 'strict', 'onError');
  const transactions = new Transactions(database, policy, replaceDrizzleClient);
  return {
    async once(operation, principal, key, body, work, options = {}) {
      requireKnown(options, 'mode', 'requestHash', 'alsoAccept', 'retention');
      return once(transactions, { ...options, operation, principal, key, body }, work);
    },

    call<Context extends object, Result>(operation: string, options: ScheduledCallOptions<Tx, Context, Result>) {
      requireKnown(options, 'namespace', 'timeout', 'dedupWindow', 'backoff', 'mode', 'retention',
        'prepare', 'send', 'respond', 'settle', 'unknown');
      const call = defineCall<Tx, Context, Result>(transactions, operation, options);
      return call as typeof call & UnlessVoid<Result, typeof call>;
    },

    inbox(consumer: string, effects: Effects<Tx>, options: InboxOptions = {}) {
      requireKnown(options, 'eventType', 'ignoredTypes', 'maxAttempts', 'mask', 'ordered', 'eventId');
      return defineInbox(transactions, consumer, effects, options);
    },

    async emit(tx, topic, key, eventType, payload, options = {}) {
      requireKnown(options, 'headers', 'onceKey', 'aggregateType', 'aggregateId', 'ordered');
      return emit(transactions, tx, { ...options, topic, key, eventType, payload });
    },
  };
}
