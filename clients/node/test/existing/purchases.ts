// The service behind the handlers, which knows nothing of idem but db().

import { db } from './idempotency.js';

export interface Row {
  id: string;
  item: string;
  margin: string;
}

/** A test replaces afterInsert to hold a request in its transaction. */
export const hooks = { afterInsert: () => Promise.resolve() };

export async function insertPurchase(customer: string, item: string): Promise<Row> {
  const {
    rows: [row],
  } = await db().query<Row>('INSERT INTO purchase (customer, item) VALUES ($1, $2) RETURNING id, item, margin', [
    customer,
    item,
  ]);
  await hooks.afterInsert();
  if (item === 'throw') throw new Error('planted');
  return row;
}

/** The header names the user.  "guest" gets in without an id, as on a route that is open to all. */
export function userOf(authorization: string | null | undefined): { id?: string } | undefined {
  if (!authorization) return undefined;
  return authorization === 'guest' ? {} : { id: authorization };
}
