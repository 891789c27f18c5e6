// Small helpers to make elements, and to move among them by keyboard.

// element('button', {id: 'go'}, 'Go on', ...): attributes, then children
export function element(name, attributes = {}, ...children) {
	return fill(document.createElement(name), attributes, children);
}

export function drawn(name, attributes = {}, ...children) {
	return fill(document.createElementNS('http://www.w3.org/2000/svg', name), attributes, children);
}

function fill(made, attributes, children) {
	for (const [attribute, value] of Object.entries(attributes))
		made.setAttribute(attribute, value);
	made.append(...children);
	return made;
}

// One stop for the Tab key; arrow keys move among the children of a grid.
export function moveByArrows(grid, columns) {
	grid.addEventListener('keydown', event => {
		const places = [...grid.querySelectorAll('[tabindex]')];
		const steps = { ArrowRight: 1, ArrowLeft: -1, ArrowDown: columns(), ArrowUp: -columns() };
		const here = places.indexOf(document.activeElement);
		const there = places[here + steps[event.key]];
		if (event.key === 'Enter' || event.key === ' ')
			document.activeElement.dispatchEvent(new MouseEvent('click', { bubbles: true }));
		else if (!there)
			return;
		else {
			places[here].setAttribute('tabindex', -1);
			there.setAttribute('tabindex', 0);
			there.focus();
		}
		event.preventDefault();
	});
}
