// Compiles examples/recipes/existing-typescript with the application in existing/, and runs it.

import assert from 'node:assert/strict';
import { cpSync, mkdtempSync, readdirSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { after, before, beforeEach, describe, it } from 'node:test';
import { ApplicationConfig, NestFactory, Reflector } from '@nestjs/core';
import ts from 'typescript';
import { reset, rows, value } from './support.js';

const here = import.meta.dirname;
const recipe = join(here, '../../../examples/recipes/existing-typescript');
const folder = mkdtempSync(join(here, 'listings-'));
after(() => rmSync(folder, { recursive: true }));

function copyRecipe() {
  const files = readdirSync(recipe).filter((file) => file.endsWith('.ts'));
  assert.equal(files.length, 6);
  for (const file of files) {
    const source = readFileSync(join(recipe, file), 'utf8')
      .replaceAll("'pg-idem'", "'../../dist/index.js'")
      .replace('Millis: 5000', 'Millis: 180000');
    writeFileSync(join(folder, file), source);
  }
}

/** Returns the errors. */
function compile() {
  const files = readdirSync(folder).map((file) => join(folder, file));
  const program = ts.createProgram(files, {
    strict: true,
    isolatedModules: true,
    experimentalDecorators: true,
    emitDecoratorMetadata: true,
    module: ts.ModuleKind.Node20,
    target: ts.ScriptTarget.ES2025,
    types: [],
  });
  const errors = files
    .map((file) => program.getSourceFile(file))
    .flatMap((file) => [
      ...program.getSyntacticDiagnostics(file),
      ...program.getSemanticDiagnostics(file),
      ...program.emit(file).diagnostics,
    ]);
  return ts.formatDiagnostics(errors, ts.createCompilerHost({}));
}

cpSync(join(here, 'existing'), folder, { recursive: true });
copyRecipe();
const typeErrors = compile();
const load = (name) => import(join(folder, `${name}.js`));
const { pool } = await load('idempotency');
const { hooks } = await load('purchases');
after(() => pool.end());

it('has files that pass a strict type check', () => {
  assert.equal(typeErrors, '');
});

async function listen(app) {
  app.useLogger(false);
  await app.listen(0, '127.0.0.1');
  return { origin: await app.getUrl(), send: fetch, close: () => app.close() };
}

/** Each one starts a service, whose send answers a Request. */
const frameworks = {
  async 'a route of Next.js'() {
    const { POST } = await load('route');
    return {
      origin: 'http://shop.test',
      send: (request) => POST(request).catch(() => new Response(null, { status: 500 })),
    };
  },

  async Hono() {
    const { app } = await load('hono');
    app.onError((error, c) => c.body(null, 500));
    return { origin: 'http://shop.test', send: (request) => app.fetch(request) };
  },

  async NestJS() {
    const { createApp } = await load('main');
    return listen(await createApp());
  },
};

async function postTo(
  service,
  { path = '/orders', user = 'asha', key = 'k', item = 'tea', type = 'application/json', form } = {},
) {
  const headers = { ...(user && { authorization: user }), ...(key && { 'idempotency-key': key }) };
  if (!form) headers['content-type'] = type;
  const body = form ?? (item === null ? null : JSON.stringify({ item }));
  const reply = await service.send(
    new Request(service.origin + path, { method: 'POST', headers, body, redirect: 'manual' }),
  );
  return {
    status: reply.status,
    text: await reply.text(),
    type: reply.headers.get('content-type'),
    location: reply.headers.get('location'),
    cookies: reply.headers.getSetCookie().length,
    isReplay: reply.headers.has('idempotent-replayed'),
  };
}

const replayOf = (first) => ({ ...first, cookies: 0, isReplay: true });
const problemOf = ({ status, type, text }) => [status, type, JSON.parse(text).code];
const problem = (status, code) => [status, 'application/problem+json', code];
const counts = () =>
  value('SELECT ARRAY[(SELECT count(*) FROM purchase), (SELECT count(*) FROM idem.idempotency)]::integer[]');
const storedResponse = (key = 'k') =>
  value("SELECT headers::text || convert_from(body, 'UTF8') FROM idem_lookup('asha', $1::text)", key);

function testAnyFramework(post) {
  it('replays a response, but not its cookies', async () => {
    const first = await post();
    const id = await value('SELECT id FROM purchase');
    assert.deepEqual(
      [first.status, JSON.parse(first.text), first.location],
      [201, { id, item: 'tea' }, `/orders/${id}`],
    );
    assert.deepEqual([first.cookies, first.isReplay], [2, false]);
    assert.match(first.type, /^application\/json/);
    assert.deepEqual(await post(), replayOf(first));
    assert.deepEqual(await counts(), [1, 1]);
    assert.doesNotMatch(await storedResponse(), /secret/);
  });

  it('answers the second click of a double click with a 409', async (t) => {
    let second;
    let click;
    const clicked = new Promise((resolve) => {
      click = resolve;
    }).then(() => post()); // outside the first one's context
    t.mock.method(
      hooks,
      'afterInsert',
      async () => {
        click();
        second = await clicked;
      },
      { times: 1 },
    );
    assert.equal((await post()).status, 201);
    assert.deepEqual(problemOf(second), problem(409, 'operation_in_progress'));
    assert.deepEqual(await counts(), [1, 1]);
  });

  it('keeps two users with one key apart', async () => {
    const answers = [await post({ user: 'asha' }), await post({ user: 'ben' })];
    assert.deepEqual(
      answers.map(({ text }) => [JSON.parse(text).id]),
      await rows('SELECT id FROM purchase ORDER BY customer'),
    );
  });

  it('authenticates before a replay, and makes up no principal', async () => {
    await post();
    assert.equal((await post({ user: null })).status, 401);
    assert.equal((await post({ user: 'guest' })).status, 500);
    assert.deepEqual(await counts(), [1, 1]);
  });

  it('refuses a key that is missing, or was used for another URL or body', async () => {
    await post();
    assert.deepEqual(problemOf(await post({ key: null })), problem(400, 'idempotency_key_missing'));
    assert.deepEqual(problemOf(await post({ path: '/orders?shop=2' })), problem(409, 'idempotency_key_reused'));
    assert.deepEqual(problemOf(await post({ item: 'coffee' })), problem(409, 'idempotency_key_reused'));
    assert.deepEqual(await counts(), [1, 1]);
  });

  it('reports no success if the COMMIT fails', async () => {
    assert.deepEqual(problemOf(await post({ item: 'fail 40001' })), problem(503, 'try_again'));
    assert.equal((await post({ item: 'fail 23505' })).status, 500);
    assert.deepEqual(await counts(), [0, 0]);
  });

  it('rolls back after an exception, a 429 or a 5xx', async () => {
    assert.equal((await post({ item: 'throw' })).status, 500);
    assert.equal((await post({ item: 'status 429' })).status, 429);
    assert.ok((await post({ item: 'status 502' })).status >= 500);
    assert.deepEqual(await counts(), [0, 0]);
  });

  for (const status of [204, 303, 422]) {
    it(`replays a ${status}`, async () => {
      const first = await post({ item: `status ${status}` });
      assert.equal(first.status, status);
      assert.deepEqual(await post({ item: `status ${status}` }), replayOf(first));
      assert.deepEqual(await counts(), [1, 1]);
    });
  }
}

function upload({ item = 'tea', byte = 0xfe, name = 'label.png' } = {}) {
  const form = new FormData();
  form.append('item', item);
  form.append('label', new Blob([Uint8Array.of(byte)]), name);
  return form;
}

function testFetch(post) {
  it('replays a form under a new boundary, and refuses another field or file', async () => {
    const first = await post({ form: upload() });
    assert.equal(first.status, 201);
    assert.deepEqual(await post({ form: upload() }), replayOf(first));
    for (const change of [{ item: 'coffee' }, { byte: 0xff }, { name: 'other.png' }]) {
      assert.deepEqual(problemOf(await post({ form: upload(change) })), problem(409, 'idempotency_key_reused'));
    }
    assert.deepEqual(await rows('SELECT item FROM purchase'), [['tea']]);
  });

  it('replays a URL-encoded form', async () => {
    const first = await post({ form: new URLSearchParams('item=tea') });
    assert.deepEqual(await post({ form: new URLSearchParams('item=tea') }), replayOf(first));
    assert.equal((await post({ form: new URLSearchParams('item=coffee') })).status, 409);
    assert.deepEqual(await rows('SELECT item FROM purchase'), [['tea']]);
  });

  it('keeps the hash that released copies have stored for other bodies', async () => {
    await post({ path: '/orders?shop=2' });
    assert.equal(
      await value("SELECT encode(request_hash, 'hex') FROM idem.idempotency"),
      '0a7856709084799198a5f787f17ea712b936e5735110b1ff9613b9c0a42c6abf',
    );
  });

  it("sends the handler's own 5xx", async () => {
    assert.equal((await post({ item: 'status 502' })).status, 502);
  });

  it('sends no cookie with the 503 of a failed COMMIT', async () => {
    assert.equal((await post({ item: 'fail 40001' })).cookies, 0);
  });
}

function testNest(post) {
  it('neither sends nor stores a hidden field, of an entity or of a plain row', async () => {
    for (const path of ['/orders', '/rows']) {
      const texts = [
        (await post({ path, key: path })).text,
        (await post({ path, key: path })).text,
        await storedResponse(path),
      ];
      for (const text of texts) {
        assert.match(text, /"item":"tea"/);
        assert.doesNotMatch(text, /margin/);
      }
    }
  });

  it('refuses to run inside the serializer', async (t) => {
    const app = await NestFactory.create((await load('orders.module')).OrdersModule, { rawBody: true, logger: false });
    const { IdempotentInterceptor } = await load('idempotent.interceptor');
    app.useGlobalInterceptors(new IdempotentInterceptor(app.get(Reflector), app.get(ApplicationConfig)));
    const service = await listen(app);
    t.after(service.close);
    assert.equal((await postTo(service)).status, 500);
    assert.deepEqual(await counts(), [0, 0]);
  });

  it('replays a text, and the 204 of a request without a body', async () => {
    for (const [path, status, text] of [
      ['/texts', 201, 'thanks'],
      ['/clicks', 204, ''],
    ]) {
      const first = await post({ path, key: path, item: null });
      assert.deepEqual([first.status, first.text], [status, text]);
      assert.deepEqual(await post({ path, key: path, item: null }), replayOf(first));
    }
    assert.deepEqual(await counts(), [1, 2]);
  });

  it('rolls back after an HttpException, which it sends', async () => {
    assert.equal((await post({ item: 'sold out' })).status, 409);
    assert.deepEqual(await counts(), [0, 0]);
  });

  it('refuses a body that Nest has not kept, and a stream', async () => {
    assert.equal((await post({ path: '/rows', type: 'text/plain' })).status, 415);
    assert.equal((await post({ path: '/files' })).status, 500);
    assert.deepEqual(await counts(), [0, 0]);
  });

  it('leaves other methods alone', async () => {
    assert.equal((await post({ path: '/unmarked', key: null })).status, 201);
    assert.deepEqual(await counts(), [1, 0]);
  });
}

for (const [name, start] of Object.entries(frameworks)) {
  describe(`the wrapper for ${name}`, () => {
    let service;
    before(async () => {
      service = await start();
    });
    after(() => service.close?.());
    beforeEach(async () => {
      await reset();
      await rows('TRUNCATE purchase');
    });

    const post = (request) => postTo(service, request);
    testAnyFramework(post);
    if (name === 'NestJS') {
      testNest(post);
    } else {
      testFetch(post);
    }
  });
}
