// The shop's orders.  Inside a transaction, each method gets it as db: the pool would be another one.

import { json } from 'pg-idem';

const UUID = /^[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}$/i;

export class Orders {
  constructor(idem) {
    this.idem = idem;
  }

  // One transaction, which an error undoes with its claim.  Call no bank, SMS or mail in it.
  place(customer, key, body) {
    return this.idem.once('order', customer, key, body, async (db, order) => {
      await this.insert(db, order, customer, body);
      await this.idem.emit(db, 'shop.orders', order, 'order-placed', { order });
      return { status: 201, headers: [['content-type', 'application/json']], body: `{"order": "${order}"}` };
    });
  }

  // The request has no body, so only its path keeps a key from being reused for another order.
  cancel(customer, key, path, id) {
    return this.idem.once('cancellation', customer, key, null, async (db) => {
      const order = await this.find(db, customer, id);
      if (!order) return json(404, { status: 404, code: 'order_not_found' });
      const { rowCount } = await db.query('INSERT INTO cancellation (order_id) VALUES ($1) ON CONFLICT DO NOTHING', [order]);
      if (rowCount > 0) await this.idem.emit(db, 'shop.orders', order, 'order-cancelled', { order });
      return json(200, { order, cancelled: true });
    }, { path });
  }

  // Gives the id as it is stored, which is the key of the order's events.
  async find(db, customer, id) {
    if (!UUID.test(id)) return undefined;
    const { rows } = await db.query('SELECT order_id FROM orders WHERE order_id = $1 AND customer_id = $2', [id, customer]);
    return rows[0]?.order_id;
  }

  // It stores the bytes, since JSON.parse rounds long numbers.
  async insert(db, order, customer, body) {
    await db.query("INSERT INTO orders (order_id, customer_id, details) VALUES ($1, $2, convert_from($3, 'UTF8')::jsonb)",
      [order, customer, body]);
  }
}
