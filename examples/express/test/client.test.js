// Runs client.js against a server that answers by a script.

import assert from 'node:assert/strict';
import { execFile } from 'node:child_process';
import { once } from 'node:events';
import { createServer } from 'node:http';
import { test } from 'node:test';
import { fileURLToPath } from 'node:url';
import { promisify } from 'node:util';

const client = fileURLToPath(new URL('../client.js', import.meta.url));

// What the client prints if it gets this answer first, and a 201 from then on.
async function resultAfter(status, body) {
  let isAnswered = false;
  const server = createServer((request, response) => {
    response.statusCode = isAnswered ? 201 : status;
    response.end(isAnswered ? 'placed' : body);
    isAnswered = true;
  }).listen(0, '127.0.0.1').unref();
  await once(server, 'listening');
  const url = `http://127.0.0.1:${server.address().port}/orders`;
  const { stdout } = await promisify(execFile)(process.execPath, [client, url, 'key-1', '{}']);
  return stdout.trim();
}

test('the client asks again while the outcome is open', async () => {
  const results = await Promise.all([
    resultAfter(202, '{"code":"operation_uncertain"}'),
    resultAfter(409, '{"code":"operation_in_progress"}'),
    resultAfter(429, ''),
    resultAfter(503, '{"code":"try_again"}'),
  ]);

  assert.deepEqual(results, ['201 placed', '201 placed', '201 placed', '201 placed']);
});

test("the client takes the service's own 202 as final", async () => {
  assert.equal(await resultAfter(202, '{"job":7}'), '202 {"job":7}');
});

test('the client takes the 409 for a reused key as final', async () => {
  assert.equal(await resultAfter(409, '{"code":"idempotency_key_reused"}'), '409 {"code":"idempotency_key_reused"}');
});
