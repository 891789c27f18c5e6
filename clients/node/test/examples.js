// The examples of the doc comments, from the declarations that an editor shows.

import assert from 'node:assert/strict';
import { readdirSync, readFileSync } from 'node:fs';
import { join } from 'node:path';
import { fileURLToPath } from 'node:url';

const dist = fileURLToPath(new URL('../dist', import.meta.url));

function examplesIn(file) {
  const comments = readFileSync(join(dist, file), 'utf8').replace(/^ *\* ?/gm, '');
  return comments
    .split('@example')
    .slice(1)
    .map((text) => {
      const [, title, source] =
        /^ ?([^\n]*)\n```ts\n(.*?)^```$/ms.exec(text) ?? assert.fail(`an example in ${file} has no listing`);
      return { file, title, source };
    });
}

export const examples = readdirSync(dist, { recursive: true })
  .filter((file) => file.endsWith('.d.ts'))
  .flatMap(examplesIn);

/** The source of the example with that title. */
export function example(title) {
  return examples.find((one) => one.title === title)?.source ?? assert.fail(`no example has the title ${title}`);
}
