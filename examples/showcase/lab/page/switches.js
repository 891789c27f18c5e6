// The two columns of switches.

import { DISASTERS, FAILURES, GUARDS } from './catalog.js';
import { element } from './dom.js';
import { state } from './state.js';

const disasters = element('div', { id: 'disasters' });

export function addSwitches(onSwitch) {
	const add = (box, kind, parts) => box.append(...Object.entries(parts).map(([name, { name: title, term, about, row }]) => {
		const input = element('button', { role: 'switch', 'data-kind': kind, 'data-name': name },
			element('span', { class: 'knob' }), element('b', {}, title), ...term ? [element('i', { class: 'term' }, term)] : [], element('small', {}, about));
		if (row)
			input.style.gridRow = row + 1;
		input.addEventListener('click', () => {
			if (!state[kind].delete(name))
				state[kind].add(name);
			onSwitch(kind, name);
		});
		return input;
	}));

	add(document.querySelector('#failures'), 'failures', FAILURES);
	add(document.querySelector('#guards'), 'guards', GUARDS);
	add(disasters, 'failures', DISASTERS);
	document.querySelector('#failures').append(disasters);
}

// "target" is what the reader is asked to switch to, if anything.
export function showSwitches({ secret, disasters: rude }, target) {
	disasters.hidden = !rude;
	const inputs = [...document.querySelectorAll('#bench [role=switch]')];
	for (const input of inputs) {
		const { kind, name } = input.dataset, isOn = state[kind].has(name);
		// The relay, which sends what is in the outbox, always numbers its messages.
		const always = name === 'producer' && state.guards.has('outbox');

		input.setAttribute('aria-checked', !secret && (isOn || always));
		input.disabled = Boolean(secret) || always;
		input.classList.toggle('asked', Boolean(target) && target[kind].includes(name) !== isOn);
		if (name === 'producer')
			input.querySelector('small').textContent = always ? 'comes with the outbox' : GUARDS.producer.about;
	}
	// A phone has no room for the columns beside the story: there, copies stand under the sentence.
	document.querySelector('#asked').replaceChildren(...inputs.filter(input => input.matches('.asked')).map(input => {
		const copy = input.cloneNode(true);
		copy.addEventListener('click', () => input.click());
		return copy;
	}));
}
