// Calls that the provider has certainly not got: NotSent, a send that never ran, and cancel.

import assert from 'node:assert/strict';
import { it } from 'node:test';
import { createIdem, fromPg, Misuse, NotSent } from '../dist/index.js';
import {
  asOwner,
  deployments,
  hooked,
  intercepting,
  makeDue,
  minutesToWait,
  mockClock,
  newSms,
  pool,
  recordOf,
  schedule,
  states,
  takeAway,
  throwing,
} from './calls.js';
import { stacks } from './stacks.js';
import { logged, logger, newPool, payment, rows, suite, value } from './support.js';

const refused = Object.assign(new Error('secret'), { code: 'ECONNREFUSED' });
const due = (reason) => ({ state: 'IN_PROGRESS', reason, isMarked: false });
const unknown = (reason) => ({ state: 'UNKNOWN', reason, isMarked: true });

const failing = (pattern, state) => intercepting(pattern, (statement, tx) => tx.query('SELECT fail($1)', [state]));

suite('NotSent', () => {
  it('takes options, with or without a message before them', () => {
    const options = { cause: refused, delay: '5s' };
    for (const error of [new NotSent(options), new NotSent('busy', options), new NotSent(undefined, options)]) {
      assert.deepEqual(
        [error instanceof Error, error.name, error.cause, error.delay],
        [true, 'NotSent', refused, '5s'],
      );
    }
    assert.deepEqual(
      [new NotSent('busy').message, new NotSent().delay, new NotSent(null).delay],
      ['busy', undefined, undefined],
    );
  });

  it('leaves a call without a window due, and it is sent later', async () => {
    const error = new NotSent('secret', { cause: refused });
    await schedule('k');
    await newSms({ send: throwing(error), unknown: assert.fail }).recover();
    assert.deepEqual([await recordOf('k'), await minutesToWait('k')], [due('not sent: ECONNREFUSED'), 60]);
    assert.equal(await value('SELECT expires_at FROM idem.idempotency'), null);
    assert.deepEqual(hooked, [error]);
    assert.doesNotMatch(logged.join(), /secret/);

    await makeDue('k');
    await newSms().recover();
    assert.deepEqual(await states(), ['COMPLETED']);
  });

  it('keeps the mark, and so the window, of a call that has one', async () => {
    await schedule('k');
    await newSms({ dedupWindow: '24h', send: throwing(new NotSent()) }).recover();
    assert.deepEqual(await recordOf('k'), { ...due('not sent'), isMarked: true });
  });

  it('is an ordinary no answer in run', async () => {
    const idem = createIdem(fromPg(pool), { logger });
    const send = throwing(new NotSent());
    assert.equal((await payment(idem, { send }).run('p', 'a', null)).status, 202);
    assert.deepEqual(await recordOf('a'), unknown('not sent'));
    assert.equal((await payment(idem, { send, dedupWindow: '24h' }).run('p', 'b', null)).status, 503);
    assert.deepEqual(await recordOf('b'), { ...due(null), isMarked: true });
  });

  it('has its delay clamped, or replaced by the backoff', async () => {
    const minutes = [
      ['7min', 7],
      ['-7min', 0],
      ['99999d', 365 * 24 * 60],
      ['NaNs', 60],
      [30, 60],
      [null, 60],
    ];
    for (const [index, [delay, wanted]] of minutes.entries()) {
      const key = String(index);
      await schedule(key);
      await newSms({ send: throwing(new NotSent({ delay })) }).recover(1);
      assert.deepEqual([await recordOf(key), await minutesToWait(key)], [due('not sent'), wanted], String(delay));
      assert.equal(
        (await rows("SELECT 1 FROM idem.idempotency WHERE lease_expires_at - unknown_at >= '1 s'")).length,
        1,
      );
      await rows('SELECT idem.test_reset()');
    }
    assert.match(logged.join(), /the delay of NotSent needs a number and a unit/);
  });

  it('is stored after a transient fault', async () => {
    await schedule('k');
    await newSms({ send: throwing(new NotSent()) }, failing(/idem_defer/, '40001')).recover();
    assert.deepEqual(await recordOf('k'), due('not sent'));
  });

  it('is not assumed for another error, whose reason is stored with a window too', async () => {
    await schedule('a');
    await newSms({ send: throwing(refused) }).recover();
    await schedule('b');
    await newSms({ send: throwing(refused), dedupWindow: '24h' }).recover();
    assert.deepEqual(await recordOf('a'), unknown('send threw ECONNREFUSED'));
    assert.deepEqual(await recordOf('b'), { ...due('send threw ECONNREFUSED'), isMarked: true });
  });
});

suite('a call whose send never ran', () => {
  const UNCONFIRMED = due('the claim was not confirmed before the call');

  it('stays due after its deadline has passed', async (t) => {
    const advance = mockClock(t);
    await schedule('k');
    await newSms(
      {},
      intercepting(/idem_confirm/, (statement) => statement().finally(() => advance(600_000))),
    ).recover();
    assert.deepEqual(await recordOf('k'), due('the deadline passed before the call'));
  });

  it('stays due if the wait for the standby is cancelled', async () => {
    await schedule('k');
    await newSms({}, failing(/idem_confirm/, '57014')).recover();
    assert.deepEqual(await recordOf('k'), UNCONFIRMED);
  });

  for (const pattern of [/COMMIT AND CHAIN/, /idem_confirm/]) {
    it(`stays due if the answer to ${pattern.source} is lost`, async () => {
      await schedule('a', 'b');
      const database = intercepting(pattern, async (statement, tx) => {
        await statement();
        tx.connection.stream.destroy();
        throw new Error('lost');
      });
      await assert.rejects(newSms({}, database).recover(), AggregateError);
      assert.deepEqual(await recordOf('a'), UNCONFIRMED);
      assert.deepEqual(await states(), ['IN_PROGRESS', 'COMPLETED']);
    });
  }
});

for (const [name, deployment] of Object.entries(deployments)) {
  suite(name, () => {
    const { code } = deployment;

    it('fails work, recover and cancel, and leaves the call due', async (t) => {
      await takeAway(t, deployment, 'idem_claim_calls', 'idem_unschedule');
      await schedule('k');
      await assert.rejects(newSms().work(), { code });
      await assert.rejects(newSms().recover(), ({ errors }) => errors[0].code === code);
      await assert.rejects(
        fromPg(pool).transaction((tx) => newSms().cancel(tx, 'p', 'k')),
        { code },
      );
      assert.deepEqual(await recordOf('k'), due(null));
    });

    it('is reported by recover if a call is to be deferred', async (t) => {
      await takeAway(t, deployment, 'idem_defer');
      await schedule('k');
      await assert.rejects(
        newSms({ send: throwing(new NotSent()) }).recover(),
        ({ errors }) => errors[0].cause.code === code,
      );
    });
  });
}

for (const [name, open] of Object.entries(stacks)) {
  suite(`cancel with ${name}`, async () => {
    const { database, root, write } = await open(newPool());
    const sms = newSms({ prepare: (tx) => write(tx, 'prepare', '') }, database);
    const cancel = (key) => database.transaction((tx) => sms.cancel(tx, 'p', key));

    it("frees the key in the caller's transaction, unless the call may have been sent", async () => {
      assert.equal(await cancel(7), 'absent');
      await database.transaction((tx) => sms.schedule(tx, 'p', 7));
      await assert.rejects(
        sms.cancel(root, 'p', 7),
        (error) => error instanceof Misuse && /cancel was given none/.test(error.message),
      );
      await assert.rejects(cancel({}), /key must be a string/);
      await assert.rejects(
        database.transaction((tx) => sms.cancel(tx, 'p', 7).then(assert.fail)),
        /cancelled/,
      );
      assert.deepEqual(await states(), ['IN_PROGRESS']);

      assert.equal(await cancel(7), 'cancelled');
      assert.deepEqual([await states(), await value('SELECT count(*) FROM effect')], [[], '1']);

      assert.equal(await database.transaction((tx) => sms.schedule(tx, 'p', 7)), true);
      await newSms({ send: throwing(new NotSent()) }, database).recover();
      assert.equal(await cancel(7), 'cancelled');

      await schedule('7');
      await sms.recover();
      assert.deepEqual([await cancel(7), await states()], ['too_late', ['COMPLETED']]);
    });

    it('explains once that it waits for a recovery, but not a lock timeout', async (t) => {
      await schedule('7');
      const locked = failing(/idem_unschedule/, '55P03');
      await assert.rejects(locked.transaction((tx) => newSms({}, locked).cancel(tx, 'p', 7)));
      assert.deepEqual(logged, []);

      t.after(() => asOwner("DELETE FROM idem.paused WHERE reason = 'operator'"));
      await asOwner("SELECT idem_pause(reason => 'restored from a backup')");
      await assert.rejects(cancel(7));
      await assert.rejects(cancel(7));
      assert.match(logged.join('\n'), /^idem: cancel of sms fails with 55P03 while the database is paused .*\.md$/);
    });
  });
}
