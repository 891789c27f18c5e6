/** In JavaScript, a misspelt option would silently leave the default. */

import { Misuse } from './faults.js';
import type { Policy } from './policy.js';

type Names<Options> = (keyof Options & string)[];

export function requireKnown<Options extends object>(options: Options, ...names: Names<Options>): void {
  const [unknown] = unknownOf(options, names);
  if (unknown !== undefined) {
    throw new Misuse(`there is no option ${unknown}; there are ${names.join(', ')}`);
  }
}

/** For a function that released programs may call with other options. */
export function warnOfUnknown<Options extends object>(
  policy: Policy,
  functionName: string,
  options: Options,
  ...names: Names<Options>
): void {
  for (const unknown of unknownOf(options, names)) {
    policy.warnOnce(`${functionName} has no option ${unknown}, and ignores it; it has ${names.join(', ')}`);
  }
}

function unknownOf(options: object, names: string[]): string[] {
  return Object.keys(options).filter((name) => !names.includes(name));
}
