// Which versions of Platformatic's client consume takes.  node_package.pl runs the real one on a broker.

import assert from 'node:assert/strict';
import { it } from 'node:test';
import { Consumer, kGetBootstrapConnection } from '@platformatic/kafka';
import { Consumer as Consumer1 } from 'platformatic-1.35';
import { Consumer as Consumer2 } from 'platformatic-2.12';
import { Policy } from '../dist/common/policy.js';
import { requireVersion } from '../dist/inbox/kafka/platformatic-version.js';
import { applied, newInbox, record, start, untilApplied } from './consumers.js';
import { logged, logger, stub, suite } from './support.js';

const SETTINGS = { clientId: 'c', groupId: 'g', bootstrapBrokers: ['127.0.0.1:1'] }; // it never connects

/** Stops at the first sign that the client was accepted. */
function refuses(client, message) {
  const stop = new AbortController();
  client.metadata = async () => {
    stop.abort();
    throw new Error('it was accepted');
  };
  client.consume = client.metadata;
  const consuming = newInbox().consume(() => client, { topics: ['t'], signal: stop.signal });
  return assert.rejects(consuming, { name: 'Misuse', message });
}

suite("the version of Platformatic's client", () => {
  for (const [version, Old] of Object.entries({ '1.35.0': Consumer1, '2.12.1': Consumer2 })) {
    it(`is refused if it is ${version}, although a newer one is installed too`, () =>
      refuses(
        new (class extends Old {})(SETTINGS),
        `consume can't use @platformatic/kafka ${version}, which can lose records: ` +
          'run "npm install @platformatic/kafka@^2.15", or use KafkaJS',
      ));
  }

  it('is refused if it is just too old, or older than listApis', async () => {
    await refuses(Object.assign(stub([], []), { version: '2.14.9' }), /kafka 2\.14\.9, which can lose records/);
    await refuses({ consume: null, close: null }, /kafka 1, which can lose records/);
  });

  it('is read from the installed client, which stays as it was', () => {
    const consumer = new Consumer(SETTINGS);
    for (let round = 0; round < 2; round += 1) requireVersion(consumer, new Policy(logger, true));
    assert.deepEqual([logged, Object.hasOwn(consumer, kGetBootstrapConnection)], [[], false]);
  });

  it('is accepted if it is newer', async () => {
    for (const [offset, version] of ['2.100.0', '3.0.0'].entries()) {
      start(newInbox(), () => Object.assign(stub([record(0, offset)], []), { version }));
      await untilApplied(`0/${offset}`);
    }
    assert.deepEqual([await applied(), logged], [['0/0', '0/1'], []]);
  });

  it('is accepted with a warning if a later release does not tell it', async () => {
    start(newInbox(), () => Object.assign(stub([record(0, 0)], []), { version: '' }));
    await untilApplied('0/0');
    assert.match(logged.join('\n'), /^idem: a guard is off, since .* does not tell its number: .*$/);
  });
});
