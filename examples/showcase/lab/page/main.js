// The story: what the reader does, and what the page says to it.

import { DISASTERS, FAILURES, GUARDS } from './catalog.js';
import { element } from './dom.js';
import { readAddress, run, state, writeAddress } from './state.js';
import { addSwitches, showSwitches } from './switches.js';
import { drawDots, mark, nameOf, showResult, showRupees } from './dots.js';
import { showCode, showNoRows, showRows } from './evidence.js';
import { drawMap, drawPairs, tried, tryOne } from './map.js';
import { showHops } from './hops.js';
import { SCENES } from './scenes.js';

const CUSTOMERS = 100;
const find = id => document.getElementById(id);
const scene = () => SCENES[state.scene - 1];
const step = () => scene().steps[state.step];

let running = true;     // the first run begins at once
let result = null;      // of the last run; null while one goes on, and when it has failed
let progress = {};      // of the run that goes on: how many customers are waiting, and which machine is away
let chosen = null;      // the place of the customer whose rows are shown
let guard = 'key';      // whose code is shown

// Whether the switches stand as a scene or a step has them.
const isSet = ({ failures, guards = [] }) => [[state.failures, failures], [state.guards, guards]]
	.every(([set, names]) => set.size === names.length && names.every(name => set.has(name)));
const setTo = ({ failures, guards }) => Object.assign(state, { failures: new Set(failures), guards: new Set(guards) });

// A hundred customers order.  What the reader has been asked for, now or later in the scene, takes the story on.
async function order() {
	running = true;
	result = null;
	showProgress({ rupees: Array(CUSTOMERS).fill(0) });
	show();
	try {
		const news = await run({ failures: [...state.failures], guards: [...state.guards], seed: state.seed, customers: CUSTOMERS }, showProgress);
		if (!news)
			return;  // a newer one is under way
		const count = isIt => news.rupees.filter(isIt).length;
		result = { ...news, all: CUSTOMERS, lost: count(amount => amount < 50), doubled: count(amount => amount > 50) };
		result.who = nameOf(result.customers[placeOfInterest()]);
		running = false;
		showResult(result, !scene().secret);
		const done = scene().steps.findLastIndex((step, place) => place >= state.step && step.ask && isSet(step));
		if (done >= 0)
			enter(done + 1);
		else
			show();
	} catch (error) {
		running = false;
		showRupees(Array(CUSTOMERS).fill(0));
		find('tally').textContent = error.message;
		show();
	}
}

// Who has too much or too little, or else who was hit by a failure.
function placeOfInterest() {
	const wrong = result.rupees.findIndex(amount => amount !== 50);
	return wrong >= 0 ? wrong : Math.max(0, result.customers.findIndex(customer => customer in result.struck));
}

function open(number, start = SCENES[number - 1]) {
	state.scene = number;
	setTo(start);
	enter(0);
	order();
}

function enter(number) {
	state.step = number;
	chosen = null;
	guard = step().code ?? guard;
	find('rows').hidden = !step().rows;
	showChoices();
	show();
}

function goOn() {
	if (step().ask && !isSet(step())) {
		setTo(step());
		order();
	} else if (state.step + 1 < scene().steps.length)
		enter(state.step + 1);
	else
		open(state.scene % SCENES.length + 1);
}

// What to say

function sentence() {
	const { say, ask = '' } = step();
	const before = scene().steps.slice(0, state.step).findLast(step => step.ask) ?? scene();

	if (scene().map || step().summary)
		return say;
	if (running)
		return progress.away ? `${DISASTERS[progress.away].machine} is dead. ${progress.waiting} customers wait for their cashback.`
			: 'A hundred customers order for the first time …';
	if (!result)
		return 'This run broke off, so there is nothing to count. “Other customers” tries again.';
	// After an experiment of the reader's own, what the story would say is not so.
	if (!isSet(before))
		return `${outcome()} ${ask}`.trim();
	return `${typeof say === 'function' ? say(result) : say ?? ''} ${ask}`.trim();
}

function outcome() {
	const { lost, doubled } = result, [failure] = state.failures, [guard] = state.guards;
	const money = lost && doubled ? `${doubled} customers got too much, and ${lost} got nothing.`
		: doubled ? `${doubled} customers got too much.` : lost ? `${lost} customers got nothing.` : 'Everybody has ₹50.';

	if (state.failures.size !== 1 || state.guards.size !== 1 || !FAILURES[failure])
		return money;
	return `${money} “${GUARDS[guard].name}” ${lost || doubled ? 'does not help' : 'helps'} here.`;
}

// What to show

function show() {
	const isSecret = scene().secret && !step().rows, asks = step().ask && !isSet(step());

	writeAddress();
	document.body.classList.toggle('running', running);
	document.body.classList.toggle('secret', Boolean(scene().secret));
	find('title').textContent = `${state.scene}  ${scene().title}`;
	find('sentence').textContent = sentence();
	find('go').textContent = asks ? 'Do it for me' : step().summary ? 'From the start' : 'Go on';
	for (const [place, item] of [...find('scenes').children].entries())
		item.firstChild.setAttribute('aria-current', place + 1 === state.scene ? 'step' : 'false');
	showSwitches(scene(), asks && !running && { guards: [], ...step() });
	find('map').hidden = !scene().map;
	find('summary').hidden = !step().summary;
	find('bench').hidden = find('hops').hidden = find('evidence').hidden = Boolean(scene().map || step().summary);
	showHops(isSecret ? null : result, new Set(isSecret ? [] : [...state.failures].map(name => FAILURES[name]?.place)));
	if (result)
		showTally(result.rupees);
	showEvidence();
}

// "rupees" is null while the database server is away.
function showProgress({ rupees, away }) {
	if (!running)
		return;  // the news came later than the result
	if (rupees) {
		progress.waiting = rupees.filter(amount => amount === 0).length;
		showRupees(rupees);
		find('tally').textContent = `Ordering … ${CUSTOMERS - progress.waiting} of ${CUSTOMERS} paid`;
	}
	progress.away = away;
	if (find('sentence').textContent !== sentence())  // else it is read aloud again
		find('sentence').textContent = sentence();
}

function showTally(rupees) {
	const amounts = [...new Set([0, 50, 100, ...rupees])].sort((one, other) => one - other);

	find('tally').replaceChildren(...amounts.map(amount => element('span', { class: amount < 50 ? 'lost' : amount > 50 ? 'doubled' : 'right' },
		element('b', {}, String(rupees.filter(one => one === amount).length)), ` × ₹${amount}`)));
}

async function showEvidence() {
	for (const panel of ['rows', 'code'])
		find(`show-${panel}`).setAttribute('aria-expanded', !find(panel).hidden);
	if (!find('code').hidden)
		showCode(guard, state.guards);
	find('to-rows').hidden = !result || !step().rows || find('rows').hidden;
	if (!result)
		return showNoRows(running ? 'The rows appear when this run is over.' : 'This run broke off, so there are no rows to show.');
	const place = chosen ?? placeOfInterest(), areShown = !find('rows').hidden;
	mark(areShown || scene().who ? place : null);
	if (areShown)
		await showRows(result.customers[place], chosen === null ? step().rows : undefined);
}

function showChoices() {
	find('choices').replaceChildren(...Object.entries(step().choices ?? {}).map(([name, reply]) => {
		const choice = element('button', {}, name);
		choice.addEventListener('click', () => {
			find('sentence').textContent = reply;
			choice.setAttribute('aria-pressed', true);
		});
		return choice;
	}));
}

// What the reader can do

addSwitches((kind, name) => {
	guard = kind === 'guards' ? name : DISASTERS[name]?.guard ?? guard;
	if (name in DISASTERS)
		find('code').hidden = false;
	order();
});
find('scenes').append(...SCENES.map(({ title }, place) => {
	const button = element('button', { title, 'aria-label': `Scene ${place + 1}: ${title}` }, String(place + 1));
	button.addEventListener('click', () => open(place + 1));
	return element('li', {}, button);
}));
find('go').addEventListener('click', goOn);
find('to-rows').addEventListener('click', async () => {
	await showEvidence();
	find('show-rows').focus({ preventScroll: true });
	find('evidence').scrollIntoView();
});
find('again').addEventListener('click', () => {
	state.seed++;
	order();
});
for (const panel of ['rows', 'code'])
	find(`show-${panel}`).addEventListener('click', () => {
		find(panel).hidden = !find(panel).hidden;
		if (panel === 'rows' && result)
			chosen ??= placeOfInterest();  // all rows, and not only those that the sentence is about
		showEvidence();
	});
drawDots(CUSTOMERS, async place => {
	chosen = place;
	find('rows').hidden = false;
	await showEvidence();
	find('rows').scrollIntoView({ block: 'nearest' });  // they open below the circles
});
const tryOut = (failures, guards) => {
	open(SCENES.length, { failures, guards });
	scrollTo(0, 0);  // the cell may be far below the place where the result appears
};
drawPairs(tryOut);
drawMap(tryOut);
find('show-all').addEventListener('click', () => {
	find('all').hidden = !find('all').hidden;
	find('show-all').setAttribute('aria-expanded', !find('all').hidden);
});

function openAddress() {
	if (!readAddress(SCENES))
		return open(state.scene);
	enter(state.step);
	order();
}

addEventListener('hashchange', openAddress);
openAddress();

// The map is filled while nobody asks for anything else.  That takes minutes, so it begins in the first scene.
for (let isLeft = true; isLeft;) {
	find('tried').textContent = tried();
	if (running || document.hidden)
		await new Promise(wake => setTimeout(wake, 500));
	else
		isLeft = await tryOne();
}
