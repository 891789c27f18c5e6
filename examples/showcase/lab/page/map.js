// Which guard helps against which failure; and, for who wants to see all, every set of failures with
// every set of guards.  Each is tried with twenty customers while nobody asks for anything else.

import { FAILURES, GUARDS } from './catalog.js';
import { drawn, element, moveByArrows } from './dom.js';
import { ask } from './state.js';

const ROW = 17, HEAD = 76, FOOT = 56, SIDE = 74;

const subsets = names => Array.from({ length: 1 << names.length }, (_, bits) => names.filter((_, bit) => bits >> bit & 1))
	.sort((one, other) => one.length - other.length);

const columns = subsets(Object.keys(FAILURES));
// The relay of the outbox always numbers its messages.
const lines = subsets(Object.keys(GUARDS)).filter(guards => !(guards.includes('outbox') && guards.includes('producer')));

const svg = document.querySelector('#cells');
const found = new Map();
const place = (column, line) => `${column},${line}`;

// One failure and one guard: the first to be tried.
const isPair = ({ failures, guards }) => failures.length === 1 && guards.length === 1;
const untried = lines.flatMap((guards, line) => columns.map((failures, column) => ({ failures, guards, key: place(column, line) })))
	.sort((one, other) => isPair(other) - isPair(one));
const count = untried.length;

export function drawPairs(onChoose) {
	document.querySelector('#pairs').append(
		element('thead', {}, element('tr', {}, element('td'), ...Object.values(FAILURES).map(({ short }) => element('th', { scope: 'col' }, short)))),
		element('tbody', {}, ...Object.entries(GUARDS).map(([guard, { name, term }]) => element('tr', {}, element('th', { scope: 'row' }, name, element('i', { class: 'term' }, term)),
			...Object.keys(FAILURES).map(failure => {
				const cell = element('button', { id: `${failure}-${guard}` }, '…');
				cell.addEventListener('click', () => onChoose([failure], [guard]));
				return element('td', {}, cell);
			})))));
}

// Whenever the map is as wide as it was not before, or appears.
export function drawMap(onChoose) {
	let known = 0;
	new ResizeObserver(([{ contentRect: { width } }]) => {
		if (width && width !== known)
			draw(known = width, onChoose);
	}).observe(svg.parentElement);
}

function draw(width, onChoose) {
	const step = (width - SIDE) / columns.length, foot = HEAD + lines.length * ROW;
	const across = column => SIDE + (column + 0.5) * step, down = line => HEAD + (line + 0.5) * ROW;
	const aside = guard => 12 + guard * 12, above = failure => 12 + failure * 15;
	const mark = (x, y, isOn) => drawn('circle', { cx: x, cy: y, r: 3.5, class: isOn ? 'on' : 'off' });

	svg.setAttribute('viewBox', `0 0 ${width} ${foot + FOOT}`);
	svg.replaceChildren(
		...Object.entries(FAILURES).flatMap(([failure, { short }], number) => [
			drawn('text', { x: SIDE - 8, y: above(number) + 4, 'text-anchor': 'end' }, short),
			...columns.map((failures, column) => mark(across(column), above(number), failures.includes(failure)))]),
		...Object.entries(GUARDS).flatMap(([guard, { short }], number) => [
			drawn('text', { transform: `translate(${aside(number) + 4} ${foot + 6}) rotate(-90)`, 'text-anchor': 'end' }, short),
			...lines.map((guards, line) => mark(aside(number), down(line), guards.includes(guard)))]),
		...lines.flatMap((guards, line) => columns.map((failures, column) => {
			const cell = drawn('g', { transform: `translate(${across(column)} ${down(line)})`, id: place(column, line), class: 'cell', role: 'button', 'aria-label': 'not tried yet', tabindex: line + column ? -1 : 0 },
				drawn('rect', { class: 'ground', x: -step / 2 + 1, y: -ROW / 2 + 1, width: step - 2, height: ROW - 2 }),
				drawn('path', { class: 'tick', d: 'M-4 0 l3 3 l5 -6' }),
				...['up', 'down'].map(way => drawn('rect', { class: way, x: -step / 5, width: step / 2.5 })));
			cell.addEventListener('click', () => onChoose(failures, guards));
			return cell;
		})));
	found.forEach(showCell);
}

function showCell({ lost, doubled }, key) {
	const [column, line] = key.split(','), cell = document.getElementById(key);

	if (!cell)
		return;
	cell.classList.add('known');
	cell.classList.toggle('harmless', !lost && !doubled);
	cell.querySelector('.up').setAttribute('height', doubled * 2.4);
	cell.querySelector('.up').setAttribute('y', -doubled * 2.4);
	cell.querySelector('.down').setAttribute('height', lost * 6);
	cell.setAttribute('aria-label', `${columns[column].map(failure => FAILURES[failure].short).join(', ') || 'no failure'}; `
		+ `${lines[line].map(guard => GUARDS[guard].short).join(', ') || 'no guard'}: ${doubled} paid twice, ${lost} not paid, of 20`);
}

export const tried = () => `${found.size} of ${count} tried.`
	+ (found.size < count ? ' Each cell is a real run, so the map takes several minutes to fill. Click a cell to try it now.' : '');

// Tries one that is still unknown; false when there is none.
export async function tryOne() {
	if (!untried.length)
		return false;
	const { failures, guards, key } = untried.shift();
	const { rupees } = await ask('runs', { failures, guards, customers: 20 });
	const harm = { lost: rupees.filter(amount => amount < 50).length, doubled: rupees.filter(amount => amount > 50).length };

	found.set(key, harm);
	showCell(harm, key);
	if (isPair({ failures, guards })) {
		const pair = document.getElementById(`${failures}-${guards}`), helps = !harm.lost && !harm.doubled;
		pair.textContent = helps ? 'helps' : 'does not help';
		pair.classList.toggle('helps', helps);
	}
	return true;
}

moveByArrows(svg, () => columns.length);
