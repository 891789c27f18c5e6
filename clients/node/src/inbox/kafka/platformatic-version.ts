/**
 * Refuses a consumer of @platformatic/kafka that is too old.  Before 2.15, it can drop committed records and deliver
 * aborted ones.  The consumer itself is asked, since it may be bundled, or of another copy than the one beside us.
 */

import { Misuse } from '../../common/faults.js';
import type { Policy } from '../../common/policy.js';

const [MAJOR, MINOR] = [2, 15];
const GET_CONNECTION = 'plt.kafka.base.getBootstrapConnection';
const ADVICE = 'run "npm install @platformatic/kafka@^2.15", or use KafkaJS';

type Callback = (error: null, result: object) => void;

interface Versioned {
  listApis(callback: () => void): void;
  [method: symbol]: unknown;
}

export function requireVersion(consumer: object, policy: Policy): void {
  const version = 'listApis' in consumer ? versionOf(consumer as Versioned) : '1'; // only its first releases lack that
  if (version === undefined) {
    policy.guardIsOff('this version of @platformatic/kafka does not tell its number', 'one before 2.15 is not refused');
    return;
  }
  const [major = 0, minor = 0] = version.split('.').map(Number);
  if (major < MAJOR || (major === MAJOR && minor < MINOR)) {
    throw new Misuse(`consume can't use @platformatic/kafka ${version}, which can lose records: ${ADVICE}`);
  }
}

/** A client tells its version only to brokers, in the request ApiVersions.  So we stand in for one connection. */
function versionOf(consumer: Versioned): string | undefined {
  const getConnection = methodOf(consumer, GET_CONNECTION);
  if (!getConnection) {
    return undefined;
  }
  let request = '';
  const connection = {
    send(_key: number, _version: number, createRequest: () => { buffer: Buffer }, ...others: unknown[]): void {
      request = createRequest().buffer.toString('latin1');
      (others.at(-1) as Callback)(null, { apiKeys: [] }); // listApis does not remember the answer
    },
  };
  consumer[getConnection] = (callback: Callback): void => {
    callback(null, connection);
  };
  try {
    consumer.listApis(() => undefined);
  } finally {
    Reflect.deleteProperty(consumer, getConnection);
  }
  return /\d+\.\d+\.\d+/.exec(request)?.[0];
}

function methodOf(instance: object, description: string): symbol | undefined {
  const prototype = Reflect.getPrototypeOf(instance);
  if (!prototype) {
    return undefined;
  }
  const symbols = Object.getOwnPropertySymbols(prototype);
  return symbols.find((symbol) => symbol.description === description) ?? methodOf(prototype, description);
}
