// What the responses and errors of real HTTP clients and SDKs count as, and the reasons that operators see.

import assert from 'node:assert/strict';
import { once } from 'node:events';
import { createServer } from 'node:http';
import { after, it } from 'node:test';
import axios from 'axios';
import got from 'got';
import ky from 'ky';
import { Resend } from 'resend';
import Stripe from 'stripe';
import twilio from 'twilio';
import * as undici from 'undici';
import { json, NotSent } from '../dist/index.js';
import { answerOfError } from '../dist/requests/answer.js';
import { makeDue, newSms, recordOf, schedule, states } from './calls.js';
import { logged, nothing, suite } from './support.js';

let status; // of the provider's answers.  Undefined: it hangs
const provider = createServer((request, reply) => {
  if (!status) return;
  reply.writeHead(status, { 'content-type': 'application/json' });
  reply.end(JSON.stringify({ statusCode: status, message: 'secret', error: { message: 'secret' } }));
});
const url = await urlOf(provider);
const closed = createServer();
const closedUrl = await urlOf(closed);
closed.close();
after(() => provider.close().closeAllConnections());

async function urlOf(server) {
  await once(server.listen(0, '127.0.0.1'), 'listening');
  return `http://127.0.0.1:${server.address().port}`;
}

let keys = 0;

/** The reason of a call that has become UNKNOWN, or else its state. */
async function outcomeOf(send, options) {
  const key = String((keys += 1));
  await schedule(key);
  await newSms({ send, ...options }).recover();
  const { state, reason } = await recordOf(key);
  return state === 'UNKNOWN' ? reason : state;
}

const resend = (baseUrl) =>
  new Resend('re_mock', { baseUrl }).emails.send({ from: 'a@example.com', to: 'b@example.com', subject: '', text: '' });
const returning = {
  fetch: () => fetch(url),
  axios: () => axios.post(url, {}, { proxy: false, validateStatus: null }),
  got: () => got.post(url, { throwHttpErrors: false }),
  ky: () => ky.post(url, { throwHttpErrors: false }),
  "undici's fetch": () => undici.fetch(url),
  "undici's request": () => undici.request(url),
  Resend: () => resend(url),
};

suite('a returned error', () => {
  for (const [name, send] of Object.entries(returning)) {
    it(`of ${name} is no result, unless it is a refusal`, async (t) => {
      t.mock.method(console, 'error', nothing); // Resend's
      for (status of [401, 408, 429, 503]) assert.equal(await outcomeOf(send), `HTTP ${status}`);
      for (status of [200, 422]) assert.equal(await outcomeOf(send), 'COMPLETED');
      assert.match(
        logged.filter((line) => line.includes('refused')).join('\n'),
        /^.* with HTTP 422, which counts as its result$/,
      );
    });
  }

  for (const [name, send] of Object.entries(returning).filter(([name]) => name !== 'Resend')) {
    it(`of ${name} is no result if it is a redirect that asks for the same request, and another is logged`, async () => {
      for (status of [301, 307, 308]) assert.equal(await outcomeOf(send), `HTTP ${status}`);
      logged.length = 0;
      status = 302;
      assert.equal(await outcomeOf(send), 'COMPLETED');
      assert.match(
        logged.join('\n'),
        /^idem: sms \S+: the provider has answered with HTTP 302, a redirect, which counts as its result$/,
      );
    });
  }

  it('of an SDK is no result for any redirect, but is one for a 403', async () => {
    const withStatus = (statusCode) => outcomeOf(() => ({ data: null, error: { statusCode } }));
    assert.deepEqual(
      [await withStatus(301), await withStatus(302), await withStatus(403)],
      ['HTTP 301', 'send returned an error', 'COMPLETED'],
    );
  });

  it('without a status is no result', async (t) => {
    t.mock.method(console, 'error', nothing);
    assert.equal(await outcomeOf(() => resend(closedUrl)), 'send returned an error');
  });

  it('may have its status beside it, as with Supabase', async () => {
    const withStatus = (status) => outcomeOf(() => ({ data: null, error: { code: '' }, status }));
    assert.deepEqual(
      [await withStatus(0), await withStatus(503), await withStatus(409)],
      ['send returned an error', 'HTTP 503', 'COMPLETED'],
    );
  });

  it("is not seen in the application's own result", async () => {
    for (const result of [
      { status: 503, headers: {} },
      { statusCode: 429, body: '' },
      { data: null, error: null },
      { data: {}, error: {} },
    ]) {
      assert.equal(await outcomeOf(() => result), 'COMPLETED');
    }
  });

  it("is left to respond or settle, but for fetch's 5xx", async () => {
    for (const options of [{ settle: nothing }, { respond: () => json(200, {}) }]) {
      for (status of [301, 429]) assert.equal(await outcomeOf(returning.fetch, options), 'COMPLETED');
      status = 503;
      assert.equal(await outcomeOf(returning.axios, options), 'COMPLETED');
      assert.equal(await outcomeOf(() => ({ data: null, error: {} }), options), 'COMPLETED');
      assert.equal(await outcomeOf(returning.fetch, options), 'HTTP 503');
    }
  });

  it('of ask settles nothing', async () => {
    await outcomeOf(nothing);
    await makeDue(String(keys));
    for (const [answer, state] of [
      [429, 'UNKNOWN'],
      [200, 'COMPLETED'],
    ]) {
      status = answer;
      await newSms().reconcile(returning.fetch);
      assert.deepEqual(await states(), [state]);
    }
  });
});

function stripe(to, timeout, httpClient) {
  const settings = {
    host: '127.0.0.1',
    port: new URL(to).port,
    protocol: 'http',
    maxNetworkRetries: 0,
    timeout,
    httpClient,
  };
  return new Stripe('sk_test_mock', settings).paymentIntents.create({ amount: 1, currency: 'eur' });
}

function twilioMessage(to, timeout) {
  const client = twilio('ACmock', 'mock', { timeout });
  client.api.baseUrl = to;
  return client.messages.create({ to: '+1', from: '+2', body: '' });
}

// Each with its reasons for a 429, a refused connection and a timeout.
const throwing = {
  fetch: [
    (to, ms) =>
      fetch(to, { signal: AbortSignal.timeout(ms) }).then(({ status }) => {
        throw Object.assign(new Error(), { status });
      }),
    'Error: HTTP 429',
    'ECONNREFUSED',
    'TimeoutError',
  ],
  axios: [
    (to, timeout) => axios.post(to, {}, { proxy: false, timeout }),
    'ERR_BAD_REQUEST: HTTP 429',
    'ECONNREFUSED',
    'ECONNABORTED: timeout',
  ],
  'axios with a signal': [
    (to, ms) => axios.post(to, {}, { proxy: false, signal: AbortSignal.timeout(ms) }),
    'ERR_BAD_REQUEST: HTTP 429',
    'ECONNREFUSED',
    'ERR_CANCELED: timeout',
  ],
  got: [
    (to, request) => got.post(to, { timeout: { request } }),
    'ERR_NON_2XX_3XX_RESPONSE: HTTP 429',
    'ECONNREFUSED',
    'ETIMEDOUT',
  ],
  ky: [(to, timeout) => ky.post(to, { timeout }), 'HTTPError: HTTP 429', 'ECONNREFUSED', 'TimeoutError'],
  Stripe: [stripe, 'Error: HTTP 429', 'Error: connection refused', 'Error: timeout'],
  'Stripe with fetch': [
    (to, ms) => stripe(to, ms, Stripe.createFetchHttpClient()),
    'Error: HTTP 429',
    'Error: connection refused',
    'Error: timeout',
  ],
  Twilio: [twilioMessage, 'Error: HTTP 429', 'ECONNREFUSED', 'ECONNABORTED: timeout'],
};

suite('the reason', () => {
  for (const [name, [request, ...reasons]] of Object.entries(throwing)) {
    it(`tells the failures of ${name} apart`, async () => {
      status = 429;
      const seen = [await outcomeOf(() => request(url, 180_000)), await outcomeOf(() => request(closedUrl, 180_000))];
      status = undefined;
      seen.push(await outcomeOf(() => request(url, 50)));
      assert.deepEqual(
        seen,
        reasons.map((reason) => `send threw ${reason}`),
      );
      assert.doesNotMatch(logged.join(), /secret/);
    });
  }

  it("has the status of an error of AWS's SDK", () => {
    const throttled = Object.assign(new Error('secret'), {
      name: 'Throttling',
      $metadata: { httpStatusCode: 400, attempts: 1 },
    });
    const refused = Object.assign(new Error('secret'), { code: 'ECONNREFUSED', $metadata: { attempts: 1 } });
    assert.deepEqual(
      [throttled, new NotSent({ cause: throttled }), refused].map((error) => answerOfError(error).reason),
      ['send threw Throttling: HTTP 400', 'not sent: Throttling: HTTP 400', 'send threw ECONNREFUSED'],
    );
  });

  it('of a NotSent has the status of its response', () => {
    assert.equal(
      answerOfError(new NotSent({ cause: new Response(null, { status: 429 }) })).reason,
      'not sent: HTTP 429',
    );
  });
});
