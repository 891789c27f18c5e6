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
  if (request.url.startsWith('/redirect/')) {
    reply.writeHead(Number(request.url.slice(-3)), { location: '/' }).end();
    return;
  }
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

const following = {
  fetch: (to) => fetch(to, { method: 'POST' }),
  axios: (to) => axios.post(to, {}, { proxy: false }),
  got: (to) => got.post(to),
  ky: (to) => ky.post(to),
  "undici's fetch": (to) => undici.fetch(to, { method: 'POST' }),
  "undici's request": (to) => undici.request(to, { method: 'POST', dispatcher }),
};
const dispatcher = new undici.Agent().compose(undici.interceptors.redirect({ maxRedirections: 3 }));
const EXAMINING = [{ settle: nothing }, { respond: () => json(200, {}) }];

suite('a followed redirect', () => {
  for (const [name, post] of Object.entries(following)) {
    it(`of ${name} is no result, unless send returns a value of its own`, async () => {
      status = 200;
      for (const options of [{}, ...EXAMINING]) {
        for (const redirect of [301, 302, 307]) {
          assert.equal(
            await outcomeOf(() => post(`${url}/redirect/${redirect}`), options),
            'HTTP 200 after a redirect',
          );
        }
        assert.equal(await outcomeOf(() => post(url), options), 'COMPLETED');
      }
      assert.equal(await outcomeOf(() => post(`${url}/redirect/307`).then(() => 'sent')), 'COMPLETED');
    });
  }
});

suite('a returned error', () => {
  for (const [name, send] of Object.entries(returning)) {
    it(`of ${name} is no result without respond and settle`, async (t) => {
      t.mock.method(console, 'error', nothing); // Resend's
      for (status of [301, 302, 303, 307, 308, 400, 401, 402, 403, 404, 405, 408, 422, 429, 503]) {
        assert.equal(await outcomeOf(send), `HTTP ${status}`);
      }
      status = 200;
      assert.equal(await outcomeOf(send), 'COMPLETED');
    });

    it(`of ${name} is left to respond or settle, unless its status is no answer`, async (t) => {
      t.mock.method(console, 'error', nothing);
      for (const options of EXAMINING) {
        for (status of [301, 307, 308, 401, 408, 429, 503]) {
          assert.equal(await outcomeOf(send, options), `HTTP ${status}`);
        }
        for (status of [200, 303, 402]) assert.equal(await outcomeOf(send, options), 'COMPLETED');
      }
    });
  }

  it('is no result if the SDK got no response', async (t) => {
    t.mock.method(console, 'error', nothing);
    for (const options of [{}, ...EXAMINING]) {
      for (const send of [() => resend(closedUrl), () => ({ data: null, error: { code: '' }, status: 0 })]) {
        assert.equal(await outcomeOf(send, options), 'send returned an error');
      }
    }
  });

  it('may have its status beside it, as with Supabase', async () => {
    const withStatus = (status) => outcomeOf(() => ({ data: null, error: { code: '' }, status }));
    assert.deepEqual(
      [await withStatus(0), await withStatus(503), await withStatus(409)],
      ['send returned an error', 'HTTP 503', 'HTTP 409'],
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

  it("of the application's own is a result only for respond or settle", async () => {
    const send = () => ({ data: null, error: 'declined' });
    assert.equal(await outcomeOf(send), 'send returned an error');
    for (const options of EXAMINING) assert.equal(await outcomeOf(send, options), 'COMPLETED');
  });

  it('of ask settles nothing', async () => {
    await outcomeOf(nothing);
    await makeDue(String(keys));
    for (const [answer, state] of [
      [429, 'UNKNOWN'],
      [404, 'UNKNOWN'],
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
