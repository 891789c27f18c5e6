// What an application can import and derive.  It has the package in node_modules, where only what it exports can be named.

import assert from 'node:assert/strict';
import { cpSync, mkdtempSync, rmSync, writeFileSync } from 'node:fs';
import { createRequire } from 'node:module';
import { join } from 'node:path';
import { it } from 'node:test';
import ts from 'typescript';
import { createIdem, Misuse } from '../dist/index.js';

const here = import.meta.dirname;

const APPLICATION = `
import { createIdem, type Database, type Effect, type Effects, type ScheduledCallOptions } from 'pg-idem';

declare const database: Database<'tx'>;
export const { call, emit, inbox, once } = createIdem(database);

export const withOne = (paid: Effect<'tx'>) => inbox('c', { paid, refunded: (tx, event) => paid(tx, event) });
export const withAny = (effects: Effects<'tx'>) => inbox('c', effects);
export const scheduled = (options: ScheduledCallOptions<'tx', object, string>) => call('sms', options);
`;

const INJECTED = `
import type { Call, CallOptions, Idem, Inbox, ScheduledCall, ScheduledCallOptions } from 'pg-idem';

type Amount = { amount: number };
declare const idem: Idem<'tx'>;
declare const all: CallOptions<'tx', Amount, string>;
declare const some: ScheduledCallOptions<'tx', Amount, string>;

const pay: Call<'tx', Amount, string> = idem.call('payment', all);
pay.run(1, 'k', null, { amount: 5 });
pay.schedule('tx', 1, 'k', { amount: 5 });
const sms: ScheduledCall<'tx', Amount, string> = idem.call('sms', some);
sms.work().then(() => sms.cancel('tx', 1, 'k')).then(() => sms.recover());
const inbox: Inbox = idem.inbox('c', { paid: (tx) => sms.schedule(tx, 1, 'k', { amount: 5 }) });
inbox.status();

export const substitute: Pick<Idem<'tx'>, 'emit'> = { emit: async () => 'id' };
export function withAnyResult<Result>(options: CallOptions<'tx', Amount, Result>): Call<'tx', Amount, Result> {
  return idem.call('payment', options);
}
`;

const LOGGERS = `
import type { Logger } from 'pg-idem';

declare const logger: Logger;
declare function write(text: string, fields?: object): void;

export const ofConsole: Logger = console;
export const withoutInfo: Logger = { warn: write, error: write };
export const withLine: Logger = { ...logger, info: (line) => write(line.trim()) };
export const withOptionalFields: Logger = { ...logger, info: write };
// @ts-expect-error: it needs more than a line
export const withFields: Logger = { ...logger, info: (fields: object, text: string) => write(text, fields) };
`;

const TESTS = `
import type { Inbox, Outcome } from 'pg-idem';
import { deliver } from 'pg-idem/testing';

declare const inbox: Inbox;
export const outcome: Promise<Outcome> = deliver(inbox, { eventId: 'id' });
deliver(inbox, { eventType: 'paid', payload: {}, key: 42, eventId: 'id' });
// @ts-expect-error: no payload
deliver(inbox, { eventType: 'paid' });
`;

function newProject(t) {
  const folder = mkdtempSync(join(here, 'listings-'));
  t.after(() => rmSync(folder, { recursive: true }));
  for (const part of ['package.json', 'dist']) {
    cpSync(join(here, '..', part), join(folder, 'node_modules/pg-idem', part), { recursive: true });
  }
  return folder;
}

function errorsOfCompiling(t, source, modules = { module: ts.ModuleKind.Node20 }) {
  const file = join(newProject(t), 'application.ts');
  writeFileSync(file, source);
  const program = ts.createProgram([file], {
    strict: true,
    declaration: true,
    skipLibCheck: true,
    ...modules,
    target: ts.ScriptTarget.ES2025,
    types: [],
  });
  return ts.getPreEmitDiagnostics(program).map((error) => ts.flattenDiagnosticMessageText(error.messageText, '\n'));
}

it('compiles exported methods, with declarations', (t) => {
  assert.deepEqual(errorsOfCompiling(t, APPLICATION), []);
});

it('has every method in the types Idem, Call, ScheduledCall and Inbox', (t) => {
  assert.deepEqual(errorsOfCompiling(t, INJECTED), []);
});

it('compiles only loggers whose info takes a line', (t) => {
  assert.deepEqual(errorsOfCompiling(t, LOGGERS), []);
});

it('has the types of pg-idem/testing, also for a project that ignores "exports"', (t) => {
  assert.deepEqual(errorsOfCompiling(t, TESTS), []);
  const withoutExports = {
    module: ts.ModuleKind.CommonJS,
    moduleResolution: ts.ModuleResolutionKind.Node10,
    ignoreDeprecations: '6.0',
  };
  assert.deepEqual(errorsOfCompiling(t, TESTS, withoutExports), []);
});

it('loads pg-idem/testing with import and with require', async (t) => {
  const file = join(newProject(t), 'application.js');
  writeFileSync(file, "export { deliver } from 'pg-idem/testing';");
  assert.equal((await import(file)).deliver, createRequire(file)('pg-idem/testing').deliver);
});

it('exports Misuse, which is a TypeError with a name of its own, in its stack too', () => {
  assert.throws(
    () => createIdem({}),
    (error) => error instanceof Misuse && error instanceof TypeError,
  );
  assert.throws(() => createIdem({}), { name: 'Misuse', stack: /^Misuse: / });
});
