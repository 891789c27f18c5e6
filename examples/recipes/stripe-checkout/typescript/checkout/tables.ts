/** What paying and refunding share of the database. */

import pg, { type PoolClient, type QueryResultRow } from 'pg';
import { database } from './settings.js';

export interface Order {
  state: string;
  amount: number;
  currency: string;
}

// By itself, pg returns a bigint as a string. This changes that only for the checkout's own statements.
const types = new pg.TypeOverrides();
types.setTypeParser(pg.types.builtins.INT8, Number);

export async function rows<Row extends QueryResultRow>(
  tx: PoolClient,
  text: string,
  ...values: unknown[]
): Promise<Row[]> {
  return (await tx.query<Row>({ text, values, types })).rows;
}

/** In a transaction of its own. */
export function query<Row extends QueryResultRow>(text: string, ...values: unknown[]): Promise<Row[]> {
  return database.transaction((tx) => rows<Row>(tx, text, ...values));
}

export function only<Row>(found: Row[]): Row {
  const [row] = found;
  if (row === undefined || found.length > 1) {
    throw new Error(`a statement has returned ${found.length} rows instead of one`);
  }
  return row;
}

/** All that changes an order's money takes turns here. Under REPEATABLE READ, SELECT FOR UPDATE would not do. */
export async function lock(tx: PoolClient, order: string): Promise<Order | undefined> {
  const touch = 'UPDATE orders SET state = state WHERE order_id = $1 RETURNING state, amount, currency';
  const [locked] = await rows<Order>(tx, touch, order);
  return locked;
}

export function requireAmount(amount: number): void {
  if (!Number.isSafeInteger(amount)) {
    throw new TypeError("an amount is an integer in its currency's smallest unit, such as 4990 for 49.90 euros");
  }
}

/** A missing key would be the same each time, so that a second refund or renewal passed for a repeat. */
export function requireId(value: string | null | undefined, name: string): void {
  if ((value ?? '') === '') {
    throw new TypeError(`the ${name} is missing`);
  }
}
