// Hands the events of shop.orders to the inbox of parcels.js, which commits each offset afterwards.
//
// Usage: node consumer.js BROKERS.  PGHOST, PGUSER and so on name the database.

import pg from 'pg';
import { createIdem, fromPg } from 'pg-idem';
import { consumeOrders } from './kafka.js';
import { createInbox } from './parcels.js';

const inbox = createInbox(createIdem(fromPg(new pg.Pool({ max: 2, connectionTimeoutMillis: 10000 }))));

await consumeOrders(inbox, 'warehouse', process.argv[2]);
process.exit();
