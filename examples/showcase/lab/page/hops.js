// The way of an order, with how many of it each place has.

import { element, drawn } from './dom.js';

const PLACES = [
	['App', 'taps', result => result.all],
	['API', 'requests', result => result.requests],
	['Database', 'orders', result => result.orders],
	['Kafka', 'messages', result => result.records],
	['Wallet', 'cashbacks', result => result.cashbacks],
];

const list = document.querySelector('#hops');

list.replaceChildren(...PLACES.map(([name, what], place) => element('li', {},
	...place ? [drawn('svg', { viewBox: '0 0 40 20', class: 'hop', 'aria-hidden': 'true' },
		drawn('path', { class: 'whole', d: 'M2 10 H37 M31 5 L37 10 L31 15' }),
		drawn('path', { class: 'broken', d: 'M2 10 H14 L18 4 M22 16 L26 10 H37 M31 5 L37 10 L31 15' }))] : [],
	element('b', {}, name), element('output', {}), element('small', {}, what))));

// Without a result, or while the reader guesses, there are no numbers.
export function showHops(result, fails) {
	PLACES.forEach(([, , count], place) => {
		const here = list.children[place], number = result && count(result);
		// Marked is where the number begins to be wrong.
		const differs = result && place && number !== PLACES[place - 1][2](result) ? number - result.all : 0;
		here.querySelector('output').textContent = number ?? '·';
		here.className = differs > 0 ? 'more' : differs < 0 ? 'less' : '';
		here.classList.toggle('fails', fails.has(place));
	});
}
