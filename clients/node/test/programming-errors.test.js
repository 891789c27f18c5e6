// An error in send with which each call would fail.

import assert from 'node:assert/strict';
import { createRequire } from 'node:module';
import { it } from 'node:test';
import { runInThisContext } from 'node:vm';
import { createIdem, fromPg, NotSent } from '../dist/index.js';
import { heldSend, hooked, newSms, pool, recordOf, schedule, start, states, throwing, untilStates } from './calls.js';
import { stacks } from './stacks.js';
import { logged, logger, payment, suite, until } from './support.js';

const { root: prisma } = await stacks.prisma(pool);
const typo = () => runInThisContext('gatewy.send()');

const MISTAKES = {
  'a typo': typo,
  'a missing import': () => import('./absent.js'),
  'a missing require': () => createRequire(import.meta.url)('./absent.js'),
  'a Misuse': () => createIdem(pool),
  'a missing column': () => pool.query('SELECT absent FROM effect'),
  "Prisma's missing table": () => prisma.$queryRaw`TABLE absent`,
  'a wrapped typo': throwing(new Error('the SMS failed', { cause: new ReferenceError() })),
};

const OTHERS = {
  'a TypeError': () => JSON.parse('{}').receipt.id,
  'a SyntaxError': () => JSON.parse('<html>'),
  'a refused login': () => pool.query("SELECT fail('28P01')"),
  "a provider's code": throwing(Object.assign(new Error(), { code: '42001' })),
};

/** A worker that goes on is stopped after its last call, so that the test fails instead of hanging. */
async function workOnBacklog(call, options) {
  const stop = new AbortController();
  const watching = until(async () => stop.signal.aborted || !(await states()).includes('IN_PROGRESS'));
  try {
    await Promise.race([call.work({ ...options, signal: stop.signal }), watching]);
  } finally {
    stop.abort();
    await watching;
  }
}

suite('a programming error in send', () => {
  for (const [method, make] of Object.entries({ work: workOnBacklog, recover: (call) => call.recover() })) {
    for (const [name, send] of Object.entries(MISTAKES)) {
      it(`stops ${method} after one call: ${name}`, async () => {
        await schedule('a', 'b', 'c');
        await assert.rejects(make(newSms({ send })), (error) => hooked.length === 1 && error === hooked[0]);
        assert.deepEqual(await states(), ['UNKNOWN', 'IN_PROGRESS', 'IN_PROGRESS']);
        await newSms().recover();
        assert.deepEqual(await states(), ['UNKNOWN', 'COMPLETED', 'COMPLETED']);
      });
    }
  }

  it('leaves a call with a dedupWindow to be repeated', async () => {
    await schedule('a', 'b');
    await assert.rejects(newSms({ send: typo, dedupWindow: '1d' }).recover(), ReferenceError);
    assert.deepEqual(await recordOf('a'), {
      state: 'IN_PROGRESS',
      reason: 'send threw ReferenceError',
      isMarked: true,
    });
    assert.equal((await recordOf('b')).isMarked, false);
  });

  it('lets work finish the calls that are open, and claim no more', async () => {
    await schedule('a', 'b', 'c');
    const held = heldSend();
    const send = (attempt) => (attempt.key === 'a' ? held.send(attempt) : typo());
    const ended = assert.rejects(workOnBacklog(newSms({ send }), { concurrency: 2 }), ReferenceError);
    await until(async () => (await recordOf('b')).state === 'UNKNOWN');
    held.letGo();
    await ended;
    assert.deepEqual(await states(), ['COMPLETED', 'UNKNOWN', 'IN_PROGRESS']);
    assert.match(logged.join('\n'), /^idem: sms \S+: ReferenceError; giving up$/m);
  });

  it('does not hide the errors that recover has met before', async () => {
    await schedule('a', 'b');
    const call = newSms({ send: ({ key }) => key === 'a' || typo(), settle: throwing(new URIError()) });
    await assert.rejects(call.recover(), ReferenceError);
    assert.match(logged.at(-1), /^idem: sms: Error: resource .*caused by URIError/s);
  });

  it('is answered like any other error in run', async () => {
    const call = payment(createIdem(fromPg(pool), { logger }), { send: typo });
    assert.equal((await call.run('p', 'k', null)).code, 'operation_uncertain');
  });
});

suite('an error that data or the network can cause', () => {
  for (const [name, fail] of Object.entries(OTHERS)) {
    it(`does not stop work: ${name}`, async () => {
      await schedule('a', 'b');
      const stop = start(newSms({ send: ({ key }) => key === 'b' || fail() }));
      await untilStates('UNKNOWN', 'COMPLETED');
      await stop();
    });
  }

  it('includes any NotSent, which costs no call', async () => {
    await schedule('a', 'b');
    const fail = throwing(new NotSent({ cause: new ReferenceError() }));
    await newSms({ send: ({ key }) => key === 'b' || fail() }).recover();
    assert.deepEqual(await states(), ['IN_PROGRESS', 'COMPLETED']);
  });
});
