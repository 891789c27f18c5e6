// Each example of a doc comment type-checks as a module of a strict project.  listings.test.js, status.test.js and
// not-sent-example.test.js run some.

import assert from 'node:assert/strict';
import { mkdtempSync, rmSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { it } from 'node:test';
import ts from 'typescript';
import { examples } from './examples.js';

const here = import.meta.dirname;

/** What the examples take to be the application's own. */
const APPLICATION = {
  'globals.ts': `
    import type { ServerResponse } from 'node:http';
    import type { Consumer } from 'kafkajs';
    import type { Pool, PoolClient } from 'pg';
    import type { Call, Effect, Idem, Inbox, Key, Message, Response, ScheduledCall, Work } from 'pg-idem';

    type State = 'paid' | 'declined';
    declare global {
      const pool: Pool, tx: PoolClient, idem: Idem<PoolClient>;
      const customerId: number, orderId: string, key: Key, rawBody: Buffer, addCard: Work<PoolClient>;
      const response: Response, res: ServerResponse & { status(code: number): ServerResponse };
      const cancelOrder: Work<PoolClient>;
      const inbox: Inbox, message: Message, credit: Effect<PoolClient>, consumer: Consumer;
      const pay: Call<PoolClient, { amount: number }, State>;
      const sms: ScheduledCall<PoolClient, { customer: number }, string>;
      const GATEWAY_URL: string;
      const gateway: { send(key: string, customer: number, signal: AbortSignal): Promise<string> };
      const bank: {
        charge(key: string, amount: number, signal: AbortSignal): Promise<State>;
        find(key: string, signal: AbortSignal): Promise<State | null>;
      };
    }`,
  'entities.ts': 'export const entities = [];',
  'shop.ts': `
    import type { Body, Key, Response } from 'pg-idem';

    export declare function placeOrder(customer: number, key: Key, body: Body): Promise<Response>;`,
};

it('has examples that type-check', (t) => {
  const folder = mkdtempSync(join(here, 'listings-'));
  t.after(() => rmSync(folder, { recursive: true }));
  const sources = examples.map(({ file, source }, index) => [
    `${index}-${file.replace(/\.d\.ts$/, '').replaceAll('/', '-')}.ts`,
    source,
  ]);
  const files = [...Object.entries(APPLICATION), ...sources].map(([name, source]) => {
    writeFileSync(join(folder, name), source.replaceAll("'pg-idem'", "'../../dist/index.js'"));
    return join(folder, name);
  });
  const program = ts.createProgram(files, {
    strict: true,
    module: ts.ModuleKind.Node20,
    target: ts.ScriptTarget.ES2025,
    types: [],
  });
  const errors = files
    .map((file) => program.getSourceFile(file))
    .flatMap((file) => [...program.getSyntacticDiagnostics(file), ...program.getSemanticDiagnostics(file)]);
  assert.ok(examples.length > 0);
  assert.equal(ts.formatDiagnostics(errors, ts.createCompilerHost({})), '');
});
