/** The package's own statements. */

import { Misuse, sqlstateOf } from '../common/faults.js';

/** Runs a tagged template.  Every value and every result column is text, so no setting or type parser changes it. */
export type Sql = <Row>(strings: TemplateStringsArray, ...values: (string | null)[]) => Promise<Row[]>;

export function only<Row>(rows: Row[]): Row {
  const [row] = rows;
  if (row === undefined) {
    throw new Misuse("the adapter's query must return the rows");
  }
  return row;
}

/** A statement's template, with more text at both ends. */
export function enclosed(before: string, strings: readonly string[], after: string): TemplateStringsArray {
  const last = strings.length - 1;
  const parts = strings.map((part, index) => (index === 0 ? before : '') + part + (index === last ? after : ''));
  return Object.assign(parts, { raw: parts });
}

/** LOCK fails outside a transaction, and this one blocks nobody. */
export async function requireTransaction(sql: Sql, refusal: string): Promise<void> {
  try {
    await sql`LOCK pg_catalog.pg_am IN ACCESS SHARE MODE`;
  } catch (cause) {
    if (sqlstateOf(cause) === '25P01') {
      throw new Misuse(refusal, { cause });
    }
    throw cause;
  }
}
