// The rows of one customer, and the code of one guard.

import { GUARDS } from './catalog.js';
import { element } from './dom.js';
import { ask, state } from './state.js';
import { nameOf } from './dots.js';

const rows = document.querySelector('#rows'), code = document.querySelector('#code');
const listings = ask('code');
let asked = 0;

// Which guard fills a table.
const GUARD_OF = { 'idem.idempotency': 'key', 'idem.outbox': 'outbox', 'idem.inbox': 'inbox', cashback: 'cause' };
const isUsed = name => !(name in GUARD_OF) || state.guards.has(GUARD_OF[name]);

// A narrow screen shows only the end of a UUID.  Its start is a timestamp, which rows may share.
const UUID_START = /([0-9a-f]{8}(?:-[0-9a-f]{4}){3}-[0-9a-f]{6})/;
const tableCell = value => element('td', {}, ...String(value).split(UUID_START)
	.map((part, index) => index % 2 ? element('span', { class: 'uuid-start' }, element('span', {}, part)) : part));

export function showNoRows(reason) {
	asked++;  // discards a response that is still on its way
	rows.replaceChildren(element('p', { class: 'about none' }, reason));
}

// "names": only these tables.
export async function showRows(customer, names) {
	const number = ++asked;
	const tables = (await ask(`rows?${customer}`)).filter(table => !names || names.includes(table.name));

	if (number !== asked)
		return;  // somebody else's were asked for meanwhile
	rows.replaceChildren(element('h3', {}, `The rows of ${nameOf(customer)}`), ...tables.flatMap(({ name, about, columns, rows }) => [
		element('p', { class: rows.length ? 'about' : 'about none' }, element('b', {}, name),
			isUsed(name) ? ` ${rows.length || 'no'} ${rows.length === 1 ? 'row' : 'rows'}: ${about}` : ' not used: this guard is off'),
		...rows.length ? [element('div', { class: 'table', role: 'region', 'aria-label': name, tabindex: 0 }, element('table', {},
			element('thead', {}, element('tr', {}, ...columns.map(column => element('th', {}, column)))),
			element('tbody', {}, ...rows.map(row => element('tr', {}, ...row.map(tableCell))))))] : [],
	]));
}

export async function showCode(guard, guards) {
	const [usual, guarded] = (await listings)[guard], isOn = guards.has(guard);
	const listing = (title, text, runs) => element('div', { class: runs ? 'listing runs' : 'listing' },
		element('h4', {}, title, runs ? element('i', {}, ' runs now') : ''), element('pre', { tabindex: 0 }, text));

	code.replaceChildren(
		element('div', { class: 'choice', role: 'group', 'aria-label': 'Guard' }, ...Object.entries(GUARDS).map(([name, { name: title }]) => {
			const choose = element('button', { 'aria-pressed': name === guard }, title);
			choose.addEventListener('click', () => showCode(name, guards));
			return choose;
		})),
		element('div', { class: 'pair' },
			listing('As most teams write it', usual, !isOn), listing('With the guard', guarded, isOn)));
}
