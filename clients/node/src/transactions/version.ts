/** The oldest release of idem's SQL that the package works with.  Raise it when the package relies on a later one. */

import { Misuse } from '../common/faults.js';
import type { Sql } from './sql.js';

const OLDEST_SQL = '0.17.0';

/** The database needs an update, which is no fault of a record or a message. */
export class OutdatedSql extends Misuse {}

/** For a loop, which would meet some functions only in an outage.  A request fails in its first statement. */
export class VersionCheck {
  #hasPassed = false;

  get hasPassed(): boolean {
    return this.#hasPassed;
  }

  /** Reads the version of either form until it has passed once.  It needs no right, and passes if idem is absent. */
  async require(sql: Sql): Promise<void> {
    if (this.#hasPassed) {
      return;
    }
    const [outdated] = await sql<{ version: string }>`
      SELECT version FROM (
        SELECT extversion FROM pg_extension WHERE extname = 'idem'
        UNION ALL
        SELECT split_part(prosrc, chr(39), 2) FROM pg_proc
        WHERE pronamespace = to_regnamespace('idem') AND proname = 'plain_version'
      ) AS installed (version)
      WHERE string_to_array(version, '.')::integer[] < string_to_array(${OLDEST_SQL}::text, '.')::integer[]`;
    if (outdated) {
      throw new OutdatedSql(
        `this database has idem ${outdated.version}, but the package needs ${OLDEST_SQL} or later: ` +
          "update idem's SQL first, as in docs/upgrading.md",
      );
    }
    this.#hasPassed = true;
  }
}
