/**
 * Notices a server that has gone silent.  TCP keepalives don't, since a proxy answers them.  A timeout would also
 * end a long statement or a wait for the standby.  So a second connection asks whether the backend is still at work.
 */

import type { Client, ClientConfig, Pool, PoolClient } from 'pg';
import { sqlstateOf } from '../common/faults.js';
import { abort, internalsOf } from './driver.js';

const PERIOD_MS = 20_000;
const ANSWER_MS = 10_000;
/** Another role may not see the state of the login's sessions. */
const BEGIN_AS_LOGIN = 'BEGIN; SET LOCAL ROLE NONE';
const IS_BUSY = `
  SELECT FROM pg_stat_activity
  WHERE pid = $1 AND (state NOT LIKE 'idle%' OR state_change > clock_timestamp() - interval '10 s') IS NOT FALSE`;

export class Watchdog {
  /** Behind a pooler, the driver's is made up; the transaction's first statement corrects it. */
  pid: number | undefined;

  readonly #options: ClientConfig | undefined;
  readonly #client: PoolClient;
  readonly #timer: NodeJS.Timeout;
  #answers = 0;
  #answersAtLastCheck = -1;

  constructor(pool: Pool, client: PoolClient, onSilence: () => void) {
    this.pid = internalsOf(client).processID;
    this.#options = pool.options;
    this.#client = client;
    this.#timer = setInterval(() => void this.#check(onSilence), PERIOD_MS).unref();
  }

  answered(): void {
    this.#answers += 1;
  }

  stop(): void {
    clearInterval(this.#timer);
  }

  async #check(onSilence: () => void): Promise<void> {
    const answers = this.#answers;
    const stillWaits = (): boolean => this.#answers === answers && internalsOf(this.#client).readyForQuery === false;
    const quiet = answers === this.#answersAtLastCheck;
    this.#answersAtLastCheck = answers;
    const canAsk = this.pid !== undefined && this.#options !== undefined;
    if (quiet && canAsk && stillWaits() && !(await this.#isServerBusy()) && stillWaits()) {
      onSilence();
    }
  }

  /** The connection is not the pool's, all of which may wait for the same lock. */
  async #isServerBusy(): Promise<boolean> {
    const OtherClient = this.#client.constructor as new (config?: ClientConfig) => Client;
    const other = new OtherClient(this.#options);
    const giveUp = setTimeout(() => {
      abort(other);
    }, ANSWER_MS);
    other.on('error', () => undefined); // connect or query rejects with it
    let loggedIn = false;
    try {
      await other.connect();
      loggedIn = true;
      await other.query(BEGIN_AS_LOGIN);
      const { rows } = await other.query(IS_BUSY, [this.pid]);
      await other.query('ROLLBACK'); // or a pooler would have to close its server's connection
      return rows.length > 0;
    } catch (error) {
      return loggedIn || sqlstateOf(error) === '53300'; // a pooler or the server is full, but there
    } finally {
      await other.end();
      clearTimeout(giveUp);
    }
  }
}
