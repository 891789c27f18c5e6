// What an application can import and derive.  It has the package in node_modules, where only the index can be named.

import assert from 'node:assert/strict';
import { cpSync, mkdtempSync, rmSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { it } from 'node:test';
import { fileURLToPath } from 'node:url';
import ts from 'typescript';
import { createIdem, Misuse } from '../dist/index.js';

const here = fileURLToPath(new URL('.', import.meta.url));

const APPLICATION = `
import { createIdem, type Database, type Effect, type Effects, type Message, type ScheduledCallOptions } from 'pg-idem';

declare const database: Database<'tx'>;
declare const message: Message;
const idem = createIdem(database);
export const { call, emit, inbox, once } = idem;

declare const effect: Parameters<typeof idem.inbox>[1];
effect('tx', message);
declare const consumer: ReturnType<typeof idem.inbox>;
consumer.status();

declare const pay: ReturnType<typeof idem.call<{ amount: number }, string>>;
pay.run(1, 'k', null, { amount: 5 });
pay.schedule('tx', 1, 'k', { amount: 5 });

export const withOne = (paid: Effect<'tx'>) => inbox('c', { paid, refunded: (tx, event) => paid(tx, event) });
export const withAny = (effects: Effects<'tx'>) => inbox('c', effects);
export const scheduled = (options: ScheduledCallOptions<'tx', object, string>) => call('sms', options);
`;

it('compiles derived and exported types, with declarations', (t) => {
  const folder = mkdtempSync(join(here, 'listings-'));
  t.after(() => rmSync(folder, { recursive: true }));
  for (const part of ['package.json', 'dist']) {
    cpSync(join(here, '..', part), join(folder, 'node_modules/pg-idem', part), { recursive: true });
  }
  const file = join(folder, 'application.ts');
  writeFileSync(file, APPLICATION);
  const program = ts.createProgram([file], {
    strict: true, declaration: true, skipLibCheck: true, module: ts.ModuleKind.Node16, target: ts.ScriptTarget.ES2022, types: [],
  });
  assert.deepEqual(ts.getPreEmitDiagnostics(program).map((error) => ts.flattenDiagnosticMessageText(error.messageText, '\n')), []);
});

it('exports Misuse, which is a TypeError', () => {
  assert.throws(() => createIdem({}), (error) => error instanceof Misuse && error instanceof TypeError);
});
