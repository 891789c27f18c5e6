// What can fail, and what guards.
// A failure strikes on its way to a place of hops.js, and stands beside the guard in its row.

export const FAILURES = {
	reply: { short: 'reply lost', row: 1, place: 1, name: 'The reply gets lost', about: 'on its way to the app' },
	shop: { short: 'API dies', row: 2, place: 3, name: 'The API dies after saving', about: 'before it tells Kafka' },
	acknowledgement: { short: 'receipt lost', row: 3, place: 3, name: 'Kafka’s receipt gets lost', about: 'the acknowledgement' },
	wallet: { short: 'wallet dies', row: 4, place: 4, name: 'The wallet dies after paying', about: 'before its bookmark (offset) moves' },
};

// "guard" is the one that keeps it from doing harm, "machine" what is away for a while.
export const DISASTERS = {
	server: { guard: 'key', machine: 'The database server', name: 'Kill the database server', about: 'kill -9, when half have ordered' },
	relay: { guard: 'inbox', machine: 'The relay', name: 'Kill the relay', about: 'which sends what is in the outbox' },
	broker: { guard: 'outbox', machine: 'Kafka', name: 'Kill Kafka', about: 'and start it again: some seconds' },
	rewind: { guard: 'inbox', name: 'Rewind the topic', about: 'the wallet reads every message again' },
};

export const GUARDS = {
	key: { short: 'key', row: 1, name: 'Key from the app', term: 'idempotency key', about: 'a number on each tap, the same when it asks again' },
	outbox: { short: 'outbox', row: 2, name: 'Outbox', term: 'transactional outbox', about: 'order and message are saved together' },
	producer: { short: 'numbers', row: 3, name: 'Numbered messages', term: 'idempotent producer', about: 'Kafka drops the second copy' },
	inbox: { short: 'inbox', row: 4, name: 'Inbox', term: 'idempotent consumer', about: 'the wallet remembers which messages it has read' },
	cause: { short: 'per order', row: 5, name: 'One cashback per order', term: 'unique constraint', about: 'the wallet refuses a second payment' },
};
