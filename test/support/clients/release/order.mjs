// Places an order with the installed package, and prints whether that was a replay.

import pg from 'pg';
import { createIdem, fromPg, json } from 'pg-idem';

const idem = createIdem(fromPg(new pg.Pool({ allowExitOnIdle: true })));
const { status, headers } = await idem.once('order', 42, 'key-1', '{}', async (tx, order) => {
  await tx.query('INSERT INTO orders VALUES ($1)', [order]);
  await idem.emit(tx, 'shop.orders', order, 'order-placed', { order });
  return json(201, { order });
});
console.log(String(status), new Map(headers).has('idempotent-replayed') ? 'replayed' : 'first');
