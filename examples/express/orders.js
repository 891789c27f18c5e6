// The shop's orders.  Inside a transaction, each method gets it as db: the pool would be another one.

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

  // It stores the bytes, since JSON.parse rounds long numbers.
  async insert(db, order, customer, body) {
    await db.query("INSERT INTO orders (order_id, customer_id, details) VALUES ($1, $2, convert_from($3, 'UTF8')::jsonb)",
      [order, customer, body]);
  }
}
