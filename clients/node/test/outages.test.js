// Errors of logins, and how long a provider's answer is kept.  The conformance suite has sessions that end.

import assert from 'node:assert/strict';
import { once } from 'node:events';
import net from 'node:net';
import { it } from 'node:test';
import timers from 'node:timers/promises';
import pg from 'pg';
import { createIdem, fromPg, Misuse, Unavailable } from '../dist/index.js';
import { hooked, makeDue, newSms, pool, schedule, start, states, throwing, untilStates } from './calls.js';
import { stacks } from './stacks.js';
import { logged, logger, payment, suite, until } from './support.js';

const ofServer = (code, message = 'away') => Object.assign(new Error(message), { code, severity: 'FATAL' });
const refusal = () => ofServer('28P01', 'password authentication failed');

/** A database whose next logins fail with what the array holds then. */
function failingWith(errors) {
  const real = fromPg(pool);
  return { ...real, transaction: (body) => (errors.length ? Promise.reject(errors.shift()) : real.transaction(body)) };
}

/** A database, and a send after which its next logins fail with those errors. */
function failingAfterSend(t, ...errors) {
  const remaining = [];
  return { database: failingWith(remaining), send: t.mock.fn(() => remaining.push(...errors)) };
}

/** Only the pauses between tries move the package's clock, and they take no time.  Returns their lengths. */
function skipPauses(t) {
  const pauses = [];
  t.mock.method(performance, 'now', () => pauses.reduce((sum, pause) => sum + pause, 0));
  t.mock.method(timers, 'setTimeout', async (milliseconds) => pauses.push(milliseconds));
  return pauses;
}

const pay = ({ database, send }) => payment(createIdem(database, { logger }), { send }).run('p', 'k', '{}');

suite('an error at login', () => {
  it('does not end the process if it arrives along with the login, before anybody has the client', async (t) => {
    const fresh = new pg.Pool();
    t.after(() => fresh.end());
    createIdem(fromPg(fresh), { logger });
    const client = await fresh.connect();
    try {
      assert.doesNotThrow(() => client.emit('error', ofServer('57P01')));
    } finally {
      client.release();
    }
  });

  for (const state of ['XX000', 'F0000', '55000', '3F000', '57014']) {
    it(`is an outage with ${state}, which the log names`, async () => {
      const cause = ofServer(state);
      const stop = start(newSms({}, failingWith([cause])));
      await until(() => hooked.length > 0);
      await stop();
      assert.ok(hooked[0] instanceof Unavailable);
      assert.equal(hooked[0].cause, cause);
      assert.deepEqual(logged, [`idem: sms: ${state}; trying again`]);
    });
  }

  it('keeps its class and ends work if it is a refusal', async () => {
    for (const error of [ofServer('28000'), ofServer('3D000'), ofServer('42501')]) {
      await assert.rejects(newSms({}, failingWith([error])).work(), (thrown) => thrown === error);
    }
    await assert.rejects(newSms({}, failingWith([ofServer('XX000', 'authentication failed')])).work(), Misuse);
  });
});

suite("a provider's answer", () => {
  it('survives refusals and an error of the password function, with 5 seconds between the tries', async (t) => {
    const pauses = skipPauses(t);
    const service = failingAfterSend(t, refusal(), ofServer('28000'), new TypeError('fetch failed'));
    assert.equal((await pay(service)).status, 201);
    assert.deepEqual([await states(), service.send.mock.callCount(), pauses], [['COMPLETED'], 1, [5000, 5000, 5000]]);
  });

  it('is given up after a minute of refusals', async (t) => {
    const pauses = skipPauses(t);
    const service = failingAfterSend(t, ...Array(20).fill(refusal()));
    await assert.rejects(pay(service), (error) => error.cause instanceof Misuse);
    assert.deepEqual(pauses, Array(13).fill(5000));
  });

  it('is given up at once after a Misuse', async (t) => {
    const misuse = new Misuse('wrong', { cause: ofServer('XX000') });
    await assert.rejects(pay(failingAfterSend(t, misuse)), (error) => error.cause === misuse);
  });

  it('still has its minute after a long outage that work has waited out', async (t) => {
    skipPauses(t);
    const { database, send } = failingAfterSend(t, ...Array(1300).fill(ofServer('XX000')), refusal());
    await schedule('k');
    start(newSms({ send }, database));
    await untilStates('COMPLETED');
    assert.equal(send.mock.callCount(), 1);
  });

  it('is waited for only once by reconcile', async (t) => {
    await schedule('a', 'b');
    await newSms({ send: () => null }).recover();
    await Promise.all(['a', 'b'].map(makeDue));
    skipPauses(t);
    const { database, send: ask } = failingAfterSend(t, ...Array(20).fill(refusal()));
    await assert.rejects(newSms({}, database).reconcile(ask), AggregateError);
    assert.equal(ask.mock.callCount(), 1);
  });
});

suite('a settle that reads a second database', () => {
  async function listening(t, onConnection) {
    const server = net.createServer(onConnection).listen(0, '127.0.0.1');
    t.after(() => server.close());
    await once(server, 'listening');
    return server;
  }

  async function closedPort(t) {
    const server = await listening(t);
    const { port } = server.address();
    await once(server.close(), 'close');
    return port;
  }

  function withTwoAddresses(port) {
    const addresses = ['127.0.0.1', '127.0.0.2'].map((address) => ({ address, family: 4 }));
    const lookup = (_host, _options, found) => found(null, addresses);
    const socket = new net.Socket();
    const connect = socket.connect.bind(socket);
    return Object.assign(socket, { connect: () => connect({ host: 'replica.test', port, lookup }) });
  }

  const cutting = async (t, cut) =>
    (await listening(t, (socket) => socket.once('data', () => socket[cut]()))).address();
  const replicas = {
    'refuses connections': async (t) => ({ port: await closedPort(t) }),
    'refuses them on two addresses': async (t) => ({ stream: withTwoAddresses.bind(null, await closedPort(t)) }),
    'closes the connection': (t) => cutting(t, 'end'),
    'resets the connection': (t) => cutting(t, 'resetAndDestroy'),
  };

  const cases = Object.keys(replicas).map((name) => ['pg', name]);
  cases.push(['prisma', 'refuses connections'], ['prisma', 'resets the connection']);

  for (const [library, name] of cases) {
    it(`is repeated by work while that ${name}, with ${library}`, async (t) => {
      const replica = await stacks[library](new pg.Pool({ host: '127.0.0.1', ...(await replicas[name](t)) }));
      skipPauses(t);
      const settle = t.mock.fn(() => settle.mock.callCount() < 3 && replica.execute(replica.root, 'SELECT'));
      const send = t.mock.fn(() => 'sent');
      await schedule('a', 'b');
      const stop = start(newSms({ send, settle }));
      await until(() => send.mock.callCount() === 2);
      await stop();
      assert.deepEqual([await states(), settle.mock.callCount()], [['COMPLETED', 'COMPLETED'], 5]);
    });
  }

  const payWith = (settle) => payment(createIdem(fromPg(pool), { logger }), { settle }).run('p', 'k', '{}');

  it("is repeated after the pool's wait for a server that accepts no login", async (t) => {
    const { port } = (await listening(t, (socket) => socket.resume())).address();
    const replica = new pg.Pool({ host: '127.0.0.1', port, max: 1, connectionTimeoutMillis: 50 });
    const failures = await Promise.allSettled([replica.connect(), replica.connect()]);
    const pauses = skipPauses(t);
    await payWith(() => failures.length > 0 && Promise.reject(failures.shift().reason));
    assert.deepEqual([await states(), pauses], [['COMPLETED'], [5000, 5000]]);
  });

  it('is given up after a minute', async (t) => {
    const replica = new pg.Pool({ host: '127.0.0.1', port: await closedPort(t) });
    const pauses = skipPauses(t);
    await assert.rejects(
      payWith(() => replica.query('SELECT')),
      /was not stored/,
    );
    assert.deepEqual(pauses, Array(13).fill(5000));
  });

  for (const [name, error] of [
    ['an HTTP status', Object.assign(new Error('status 503'), { response: { status: 503 } })],
    ['a timeout', new DOMException('too late', 'TimeoutError')],
    ["axios's timeout", Object.assign(new Error('timeout of 5ms exceeded'), { code: 'ECONNABORTED' })],
    ['a missing file', Object.assign(new Error('no such file'), { code: 'ENOENT', syscall: 'open' })],
  ]) {
    it(`is not repeated after ${name}`, async (t) => {
      const pauses = skipPauses(t);
      await assert.rejects(payWith(throwing(error)), /was not stored/);
      assert.deepEqual(pauses, []);
    });
  }
});
