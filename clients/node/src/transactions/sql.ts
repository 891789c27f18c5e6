/** The package's own statements. */

import { Misuse } from '../common/faults.js';

/** Runs a tagged template.  Every value and every result column is text, so no setting or type parser changes it. */
export type Sql = <Row>(strings: TemplateStringsArray, ...values: (string | null)[]) => Promise<Row[]>;

export function only<Row>(rows: Row[]): Row {
  const [row] = rows;
  if (row === undefined) {
    throw new Misuse("the adapter's query must return the rows");
  }
  return row;
}
