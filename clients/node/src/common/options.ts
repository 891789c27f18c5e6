/** In JavaScript, a misspelt option would silently leave the default. */

import { Misuse } from './faults.js';

export function requireKnown<Options extends object>(options: Options, ...names: (keyof Options & string)[]): void {
  const unknown = Object.keys(options).find((name) => !(names as string[]).includes(name));
  if (unknown !== undefined) {
    throw new Misuse(`there is no option ${unknown}; there are ${names.join(', ')}`);
  }
}
