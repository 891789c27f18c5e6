// What the page says, one sentence at a time.
//
// A scene begins with some failures and guards switched on.  A step says something: a text, or a function that makes
// one of the last result.  With "ask" the reader is asked to switch to "failures" and "guards"; the next step comes
// when that is done, by the reader or by the button.  "rows" are tables to show, "code" is a guard to show.
// "who" marks the customer of whom the text speaks.

const all = ['reply', 'shop', 'acknowledgement', 'wallet'];

export const SCENES = [
	{
		title: 'The complaint', failures: ['reply'], secret: true,
		steps: [
			{ say: r => `Everybody gets ₹50 back on the first order. ${r.doubled} of ${r.all} customers got ₹100.` },
			{ say: 'Four teams built this. Each one says: “Our part does nothing twice.” Each one is right.' },
		],
	},
	{
		title: 'A guess', failures: ['reply'], secret: true, who: true,
		steps: [
			{
				say: r => `${r.who} tapped “Order” once and got ₹100. Who made the mistake?`,
				choices: {
					'The app': 'Not the app. It got no reply, so it asked again, as it should.',
					'The API': 'Not the API. Two requests came in, and it made an order of each.',
					'Kafka': 'Not Kafka, which carries messages to the wallet. Two came in, and two came out.',
					'The wallet': 'Not the wallet. It heard of two orders, and paid ₹50 for each.',
				},
			},
			{ say: r => `${r.who} tapped once, and there are two orders. Behind the app, nobody could see that they were one.`, rows: ['orders', 'topic shop.orders'] },
		],
	},
	{
		title: 'A lost reply', failures: [],
		steps: [
			{ say: 'Now you. Nothing fails yet, and everybody has ₹50.', ask: 'Let some replies get lost.', failures: ['reply'] },
			{ say: r => `${r.doubled} customers have ₹100. The app got no reply and asked again, so each of them has two real orders.` },
			{ ask: 'Let the app put a number on each tap, and send the same number when it asks again.', failures: ['reply'], guards: ['key'] },
			{ say: r => `Healed. ${r.requests} requests made ${r.orders} orders: a number that is known gets the first reply again. It is an idempotency key.`, rows: ['orders', 'idem.idempotency'], code: 'key' },
		],
	},
	{
		title: 'A lost message', failures: [],
		steps: [
			{ say: 'A new day: all switches are off.' },
			{ say: 'The API saves the order, replies to the app, and then sends a message to the wallet.', ask: 'Let it die in between.', failures: ['shop'] },
			{ say: r => `${r.lost} customers have nothing. Their orders are saved, but the wallet never hears of them.`, rows: ['orders', 'topic shop.orders'] },
			{ say: 'Can a guard in the wallet help?', ask: 'Try the inbox.', failures: ['shop'], guards: ['inbox'] },
			{ say: r => `No: ${r.lost} customers still have nothing. What was never sent can’t be repaired later.` },
			{ ask: 'Switch the inbox off, and the transactional outbox on: it saves the message together with the order.', failures: ['shop'], guards: ['outbox'] },
			{ say: 'Healed. What is saved together can’t be lost alone, and a relay sends every message that was saved.', rows: ['orders', 'idem.outbox'], code: 'outbox' },
		],
	},
	{
		title: 'A lost receipt', failures: [],
		steps: [
			{ say: 'A new day. Kafka, which carries the messages, gives a receipt for each: the acknowledgement.', ask: 'Let some receipts get lost.', failures: ['acknowledgement'] },
			{ say: r => `${r.doubled} customers have ₹100. Without a receipt, the API sent the message again: two messages with one id.`, rows: ['topic shop.orders'] },
			{ ask: 'Let the wallet remember which ids it has seen: this inbox makes it an idempotent consumer.', failures: ['acknowledgement'], guards: ['inbox'] },
			{ say: r => `Healed. ${r.records} messages with ${r.events} ids became ${r.cashbacks} cashbacks.`, rows: ['topic shop.orders', 'idem.inbox'], code: 'inbox' },
		],
	},
	{
		title: 'A lost bookmark', failures: [],
		steps: [
			{ say: 'A new day. The wallet reads a message, pays, and moves its bookmark: it commits its offset.', ask: 'Let it die before the bookmark moves.', failures: ['wallet'] },
			{ say: r => `${r.doubled} customers have ₹100. The next wallet began at the old bookmark, and paid again.` },
			{ ask: 'Switch on the inbox: it saves the id of the message together with the money.', failures: ['wallet'], guards: ['inbox'] },
			{ say: 'Healed. The wallet still read some messages twice, but it knew their ids and did not pay again.', rows: ['idem.inbox', 'wallet'], code: 'inbox' },
		],
	},
	{
		title: 'Which guard does the work?', failures: all, guards: ['key', 'outbox', 'inbox', 'cause'],
		steps: [
			{ say: 'Everything fails, and everybody has ₹50.', ask: 'Take the inbox away.', failures: all, guards: ['key', 'outbox', 'cause'] },
			{ say: 'Still right. A unique constraint in the wallet allows one cashback per order, however often it is told.', code: 'cause' },
			{ ask: 'Take that guard away as well.', failures: all, guards: ['key', 'outbox'] },
			{ say: r => `${r.doubled} customers have ₹100. One of the two guards is enough: keep “One cashback per order”, which is next to the money.` },
			{ say: 'Can both of them together replace the key?', ask: 'Switch them on again, and take the key away.', failures: all, guards: ['outbox', 'inbox', 'cause'] },
			{ say: r => `No: ${r.doubled} customers have ₹100. They have two real orders, and the wallet pays for each.` },
			{ say: 'Can they replace the outbox?', ask: 'Switch the key on again, and take the outbox away.', failures: all, guards: ['key', 'inbox', 'cause'] },
			{ say: r => `No: ${r.lost} customers have nothing. The wallet can’t pay for an order of which it never hears.` },
		],
	},
	{
		title: 'The map', failures: [], map: true,
		steps: [{ say: 'Which guard helps when what fails? Click a cell to try it.' }],
	},
	{
		title: 'Break it', failures: [], guards: ['key', 'outbox', 'inbox', 'cause'], disasters: true,
		steps: [
			{ say: 'All guards are on. Kill what you like, and see whether anybody gets more or less than ₹50.' },
			{ say: 'Each failure has its guard. Begin with the key: without it there are two real orders, two teas and two charges.', summary: true },
		],
	},
];
