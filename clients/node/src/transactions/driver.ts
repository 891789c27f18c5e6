/** What node-postgres does not document.  Each part is looked for, and without it only its own guard is off. */

import type { Duplex } from 'node:stream';
import type { Client, Connection, Pool } from 'pg';
import type { Policy } from '../common/policy.js';

/** The messages of the protocol that the package reads, and what it can't do without each. */
const MESSAGES = {
  commandComplete: 'a COMMIT that rolls back, or one within a string of statements, goes unnoticed',
  readyForQuery: 'statements may run after their transaction has ended, and no connection is used twice',
  errorMessage: "with Prisma, a statement that a migration has made stale counts as the input's fault",
};

export type ProtocolMessage = keyof typeof MESSAGES;

export interface Internals {
  connection?: Pick<Connection, 'listenerCount' | 'prependListener' | 'off'> & { stream?: Duplex };
  processID?: number;
  readyForQuery?: boolean;
  pipeline?: boolean;
}

export function internalsOf(client: object): Internals {
  return client;
}

/** The client reads these messages itself, so an event without a listener is not emitted any more. */
export function emits(client: object, message: ProtocolMessage): boolean {
  return Boolean(internalsOf(client).connection?.listenerCount(message));
}

export function warnOfMissingParts(pool: Partial<Pool>, client: object, policy: Policy): void {
  const { connection, processID, readyForQuery, pipeline } = internalsOf(client);
  const lacks = (part: string, consequence: string): void => {
    policy.guardIsOff(`this version of pg lacks ${part}`, consequence);
  };
  for (const [message, consequence] of Object.entries(MESSAGES)) {
    if (!emits(client, message as ProtocolMessage)) {
      lacks(`the event ${message} of client.connection`, consequence);
    }
  }
  if (!connection?.stream) {
    lacks('client.connection.stream', 'closing a connection may wait for the server');
  }
  if (readyForQuery === undefined) {
    lacks('client.readyForQuery', 'a silent database goes unnoticed');
  }
  if (!pool.options) {
    lacks('pool.options', 'a silent database goes unnoticed');
  }
  if (processID === undefined) {
    lacks('client.processID', "a database that is silent at a transaction's first statement goes unnoticed");
  }
  if (pipeline) {
    policy.guardIsOff(
      'the pool has the option pipeline',
      'a statement that is sent behind a string with COMMIT or ROLLBACK in it commits by itself',
    );
  }
}

/** Makes the client's pending statement, and all later ones, fail at once. */
export function abort(client: object): void {
  const stream = internalsOf(client).connection?.stream;
  if (stream) {
    stream.destroy();
  } else {
    void (client as Client).end();
  }
}

/** Whether its clients are pg-native's, whose queries are promises and don't see the protocol's messages. */
export function isNative(pool: object): boolean {
  const query = (pool as { Client?: { Query?: { prototype: object } } }).Client?.Query?.prototype ?? {};
  return 'then' in query && !('handleDataRow' in query);
}
