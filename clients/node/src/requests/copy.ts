/** Whether the database is a copy, whose due calls the original may have made. */

import { only, type Sql } from '../transactions/sql.js';

export async function copyReason(sql: Sql): Promise<string | null> {
  return only(await sql<{ reason: string | null }>`SELECT idem_copy_reason() AS reason`).reason;
}

export function adviceForCopy(reason: string): string {
  return (
    `this database is a copy (${reason}), and the original may have made the calls that are due. ` +
    'Take the steps of docs/recovery.md or docs/backups.md, and only at their end run SELECT idem_resume()'
  );
}
