// The customers: a dot each, with what is in the wallet.

import { drawn, moveByArrows } from './dom.js';

const COLUMNS = 10, WIDTH = 36;
const HEIGHT = matchMedia('(max-width: 56rem)').matches ? 28 : 34;  // so that a phone has room for the switches
const BOLT = 'M1 -6 L-3.4 1 H-0.4 L-1 6 L3.4 -1 H0.4 Z';

const svg = document.querySelector('#dots');

const kind = (rupees, isOver) => rupees === 50 ? 'right' : rupees > 50 ? 'doubled' : isOver ? 'lost' : 'waiting';
export const nameOf = customer => customer[0].toUpperCase() + customer.slice(1).split('-')[0];

export function drawDots(count, onChoose) {
	svg.setAttribute('viewBox', `0 0 ${COLUMNS * WIDTH} ${Math.ceil(count / COLUMNS) * HEIGHT}`);
	svg.replaceChildren(...Array.from({ length: count }, (_, place) => {
		const x = (place % COLUMNS + 0.5) * WIDTH, y = (Math.floor(place / COLUMNS) + 0.5) * HEIGHT;
		const dot = drawn('g', { transform: `translate(${x} ${y})`, role: 'button', tabindex: place ? -1 : 0, class: 'dot' },
			drawn('circle', { r: HEIGHT / 2 - 2.5 }), drawn('text', { y: 4 }),
			drawn('path', { class: 'bolt', d: BOLT, transform: 'translate(12 -9)' }));
		dot.addEventListener('click', () => onChoose(place));
		return dot;
	}));
}

// Who has nothing while a run goes on is still waiting.
export function showRupees(rupees, isOver) {
	rupees.forEach((amount, place) => {
		const dot = svg.children[place];
		dot.setAttribute('class', `dot ${kind(amount, isOver)}`);
		dot.querySelector('text').textContent = amount || isOver ? amount : '';
	});
}

// The customer of whom the page speaks, if any.
export function mark(chosen) {
	[...svg.children].forEach((dot, place) => dot.classList.toggle('chosen', place === chosen));
}

// At the end of a run: names, and whom a failure has hit.
export function showResult({ customers, rupees, struck }, tellsWhoIsHit) {
	showRupees(rupees, true);
	customers.forEach((customer, place) => {
		const hit = tellsWhoIsHit && customer in struck;
		svg.children[place].classList.toggle('hit', hit);
		svg.children[place].setAttribute('aria-label', `${nameOf(customer)}: ${rupees[place]} rupees${hit ? ', hit by a failure' : ''}`);
	});
}

moveByArrows(svg, () => COLUMNS);
