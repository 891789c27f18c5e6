// Packs a parcel for each order, once, however often its event comes.

// The topic's other types.  One that is not listed becomes a dead letter.
const IGNORED_TYPES = ['order-cancelled', 'order-shipped', 'order-viewed', 'placed', 'test'];

export function createInbox(idem) {
  return idem.inbox('warehouse', pack, { eventType: 'order-placed', ignoredTypes: IGNORED_TYPES });
}

async function pack(db, message) {
  const { order } = JSON.parse(message.value);
  await db.query('INSERT INTO parcel (order_id) VALUES ($1)', [order]);
}
