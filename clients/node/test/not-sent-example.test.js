// Runs the example in the doc comment of NotSent, with the real fetch, against a gateway on loopback.

import assert from 'node:assert/strict';
import { once } from 'node:events';
import { createServer } from 'node:http';
import { connect } from 'node:net';
import { beforeEach, it } from 'node:test';
import { compileFunction } from 'node:vm';
import ts from 'typescript';
import * as pgIdem from '../dist/index.js';
import { makeDue, newSms, recordOf, schedule, states } from './calls.js';
import { example } from './examples.js';
import { suite } from './support.js';

const HOST = '127.0.0.1';
const urlOf = (port) => `http://${HOST}:${port}/`;
const due = (reason) => ({ state: 'IN_PROGRESS', reason, isMarked: false });
const unknown = (reason) => ({ state: 'UNKNOWN', reason, isMarked: true });

/** Uses the example's send, but not its timeout, which a busy machine could miss. */
function recover(url, ownSignal) {
  const source = ts.transpile(example('An SMS'), { module: ts.ModuleKind.CommonJS, target: ts.ScriptTarget.ES2025 });
  const exported = {};
  const idem = { call: (operation, options) => options };
  compileFunction(source, ['exports', 'require', 'idem', 'GATEWAY_URL'])(exported, () => pgIdem, idem, url);
  return newSms({ send: (attempt, signal) => exported.sms.send(attempt, ownSignal ?? signal) }).recover();
}

async function listen(t, server) {
  await once(server.listen(0, HOST), 'listening');
  t.after(() => server.close().closeAllConnections());
  return server.address().port;
}

/** Returns the URL of a gateway that reads a whole request before it reacts. */
async function gateway(t, react) {
  const server = createServer((request, response) => request.resume().on('end', () => react(response)));
  return urlOf(await listen(t, server));
}

/** Nothing listens on the port of a client's socket, and nobody else can take it during the test. */
async function closedPort(t) {
  const socket = connect({ host: HOST, localAddress: HOST, port: await listen(t, createServer()) });
  await once(socket.resume(), 'connect');
  return urlOf(socket.localPort);
}

const answer = (status, headers) => (response) => response.writeHead(status, headers).end('receipt');

suite('the example of NotSent', () => {
  beforeEach(() => schedule('k'));

  it('keeps the SMS due after a refused connection, and sends it later', async (t) => {
    await recover(await closedPort(t));
    assert.deepEqual(await recordOf('k'), due('not sent: ECONNREFUSED'));
    await makeDue('k');
    await recover(await gateway(t, answer(200)));
    assert.deepEqual(await states(), ['COMPLETED']);
  });

  for (const status of [401, 429]) {
    it(`keeps it due after a ${status}`, async (t) => {
      await recover(await gateway(t, answer(status)));
      assert.deepEqual(await recordOf('k'), due(`not sent: HTTP ${status}`));
    });
  }

  // The redirect leads to a closed port, whose refusal would say nothing about the first request.
  for (const status of [500, 303]) {
    it(`leaves it UNKNOWN after a ${status}`, async (t) => {
      await recover(await gateway(t, answer(status, { location: await closedPort(t) })));
      assert.deepEqual(await recordOf('k'), unknown(`send threw Error: HTTP ${status}`));
    });
  }

  it('leaves it UNKNOWN after a reset', async (t) => {
    await recover(await gateway(t, (response) => response.socket.resetAndDestroy()));
    assert.deepEqual(await recordOf('k'), unknown('send threw ECONNRESET'));
  });

  it('leaves it UNKNOWN if the time is up while the gateway has the request', async (t) => {
    const deadline = new AbortController();
    await recover(await gateway(t, () => deadline.abort(new DOMException('', 'TimeoutError'))), deadline.signal);
    assert.deepEqual(await recordOf('k'), unknown('send threw TimeoutError'));
  });
});
