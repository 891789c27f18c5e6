// What the page shows is in its address, so that a colleague can open the same.

import { DISASTERS, FAILURES, GUARDS } from './catalog.js';

export const state = { scene: 1, step: 0, failures: new Set(), guards: new Set(), seed: 1 };

// False when the address names a scene at most, which then begins at its start.
export function readAddress(scenes) {
	const given = new URLSearchParams(location.hash.slice(1));
	// Unknown names are dropped: they have no switch to turn them off, and would fail every run.
	const set = (name, known) => new Set((given.get(name) ?? '').split(',').filter(one => Object.hasOwn(known, one)));
	const scene = Number(given.get('scene')), step = Number(given.get('step')), seed = Number(given.get('seed'));

	state.scene = scenes[scene - 1] ? scene : 1;
	if (!given.has('step') || !scenes[state.scene - 1].steps[step])
		return false;
	Object.assign(state, {
		step, failures: set('fail', { ...FAILURES, ...DISASTERS }), guards: set('guard', GUARDS), seed: Number.isSafeInteger(seed) && seed || 1,
	});
	return true;
}

export function writeAddress() {
	const { scene, step, failures, guards, seed } = state;

	history.replaceState(null, '', `#scene=${scene}&step=${step}&fail=${[...failures]}&guard=${[...guards]}&seed=${seed}`);
}

// Runs: the newest wish counts, and one is under way at a time.

let wished = 0;
let last = Promise.resolve();
let progress = () => {};

// A page in the back/forward cache must give up its connection: browsers allow only six to a host.
addEventListener('pageshow', () => {
	const events = new EventSource('events');

	events.addEventListener('progress', event => {
		const told = JSON.parse(event.data);
		if (told.tag === wished)
			progress(told);
	});
	addEventListener('pagehide', () => events.close(), { once: true });
});

// Gives what came of it, or null when there is a newer wish by then.
export async function run(wish, onProgress = () => {}) {
	const tag = ++wished;

	await last.catch(() => {});
	if (tag !== wished)
		return null;
	progress = onProgress;
	last = ask('runs', { ...wish, tag });
	const result = await last;
	return tag === wished ? result : null;
}

export async function ask(path, body) {
	const answer = await fetch(path, body && {
		method: 'POST', headers: { 'Content-Type': 'application/json' }, body: JSON.stringify(body),
	});
	const value = await answer.json();
	if (!answer.ok)
		throw new Error(value.detail);
	return value;
}
