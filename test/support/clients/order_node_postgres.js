// The README's order in one transaction, with node-postgres.
// Usage: node order_node_postgres.js KEY, with NODE_PATH where pg is

const { Client } = require('pg');

async function placeOrder(db, customer, key, body) {
  const one = async (sql, ...values) => (await db.query(sql, values)).rows[0];
  await db.query('BEGIN');
  try {
    let answer = await one("SELECT * FROM idem_try_insert($1, $2, idem_hash($3::bytea), 'order')", customer, key, body);
    if (answer.run) {
      const order = answer.resource_id;
      await one("INSERT INTO orders VALUES ($1, $2, convert_from($3, 'UTF8')::jsonb)", order, customer, body);
      await one("SELECT outbox_emit('shop.orders', $1, 'order-placed', $2)", order, { order });
      answer = await one('SELECT * FROM idem_complete($1, $2, $3, 201, $4::jsonb)', customer, key, answer.attempt, { order });
    }
    await db.query('COMMIT');
    return answer;
  } catch (error) {
    await db.query('ROLLBACK');
    throw error;
  }
}

(async () => {
  const db = new Client();
  await db.connect();
  const { status, body } = await placeOrder(db, 42, process.argv[2], Buffer.from('{"item": "tea"}'));
  console.log(status, body.toString());
  await db.end();
})();
