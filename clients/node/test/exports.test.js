// What an application can import and derive.  It has the package in node_modules, where only what it exports can be named.

import assert from 'node:assert/strict';
import { cpSync, mkdtempSync, rmSync, writeFileSync } from 'node:fs';
import { createRequire } from 'node:module';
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

const LOGGERS = `
import { createIdem, type Database, type Logger } from 'pg-idem';

declare const database: Database<'tx'>;
declare function write(text: string, fields?: object): void;

class WithFields implements Logger {
  warn(line: string) { write(line); }
  error(line: string) { write(line); }
  info(fields: { order: number }, text: string) { write(text, fields); }
}
createIdem(database, { logger: new WithFields() });

const withLine: Logger = { warn: write, error: write, info: (line) => write(line.trim()) };
const forwarding: Logger = { ...withLine, info: (...values) => write(...values) };
forwarding.info?.('a line');
export const info: ((line: string) => void) | undefined = withLine.info;
export const line: Parameters<NonNullable<Logger['info']>> = ['a line'];
`;

const INFERRED_LINE = `
import type { Logger } from 'pg-idem';

declare const logger: Logger;
declare function write(text: string): void;

export const splitting: Logger = { ...logger, info: (line) => line.split(',').map((part) => part.trim()) };
export const asMethod: Logger = { ...logger, info(line) { line.split(',').forEach((part) => write(part)); } };
export const forwarding: Logger = { ...logger, info: (...values) => write(...values) };
export const derived = (...values: Parameters<NonNullable<Logger['info']>>) => write(...values);
`;

const CALLS_OF_INFO = `
import type { Logger } from 'pg-idem';

declare const logger: Logger;

export const copy = { ...logger };
logger.info?.({ order: 1 }, 'placed');
logger.info?.('placed', { order: 1 });
logger.info?.call(logger, 'placed');
export const withMore = (line: string, ...more: unknown[]) => logger.info?.(line, ...more);
export const derived = (...values: Parameters<NonNullable<Logger['info']>>) => logger.info?.(...values);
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

function errorsOfCompiling(t, source, module = ts.ModuleKind.Node16) {
  const file = join(newProject(t), 'application.ts');
  writeFileSync(file, source);
  const program = ts.createProgram([file], {
    strict: true,
    declaration: true,
    skipLibCheck: true,
    module,
    target: ts.ScriptTarget.ES2022,
    types: [],
  });
  return ts.getPreEmitDiagnostics(program).map((error) => ts.flattenDiagnosticMessageText(error.messageText, '\n'));
}

it('compiles derived and exported types, with declarations', (t) => {
  assert.deepEqual(errorsOfCompiling(t, APPLICATION), []);
});

it('compiles loggers whose info takes a line, or fields and a text', (t) => {
  assert.deepEqual(errorsOfCompiling(t, LOGGERS), []);
});

it('infers that info gets one string, as 0.7.0 did', (t) => {
  assert.deepEqual(errorsOfCompiling(t, INFERRED_LINE), []);
});

it('compiles calls of info with any arguments, as 0.8.0 did', (t) => {
  assert.deepEqual(errorsOfCompiling(t, CALLS_OF_INFO), []);
});

it('has the types of pg-idem/testing, also for a project that ignores "exports"', (t) => {
  assert.deepEqual(errorsOfCompiling(t, TESTS), []);
  assert.deepEqual(errorsOfCompiling(t, TESTS, ts.ModuleKind.CommonJS), []);
});

it('loads pg-idem/testing with import and with require', async (t) => {
  const file = join(newProject(t), 'application.js');
  writeFileSync(file, "export { deliver } from 'pg-idem/testing';");
  assert.equal((await import(file)).deliver, createRequire(file)('pg-idem/testing').deliver);
});

it('exports Misuse, which is a TypeError', () => {
  assert.throws(
    () => createIdem({}),
    (error) => error instanceof Misuse && error instanceof TypeError,
  );
});
