// How many attempts the errors of Kafka's clients, schema registries and parsers get.

import assert from 'node:assert/strict';
import { it } from 'node:test';
import { MultipleErrors, NetworkError, ProtocolError, TimeoutError, UserError } from '@platformatic/kafka';
import kafkajs from 'kafkajs';
import protocolErrors from 'kafkajs/src/protocol/error.js';
import { classify } from '../dist/common/faults.js';
import { newInbox, record, write } from './consumers.js';
import { rows, suite } from './support.js';

const errorWith = (members) => Object.assign(new Error('failed'), members);

suite('an error of an effect', () => {
  it('is doubtful if Kafka or a schema registry may recover', () => {
    const errors = [
      protocolErrors.createErrorFromCode(19),
      new kafkajs.KafkaJSNumberOfRetriesExceeded(new kafkajs.KafkaJSRequestTimeoutError('late'), {}),
      new ProtocolError('NOT_ENOUGH_REPLICAS'),
      new TimeoutError('late'),
      new MultipleErrors('failed twice', [new MultipleErrors('no broker', [new NetworkError('closed')])]),
      errorWith({ name: 'ResponseError', status: 503 }),
      errorWith({ errorCode: 42901, status: 429 }),
    ];
    assert.deepEqual(
      errors.map(classify),
      errors.map(() => 'doubtful'),
    );
  });

  it("is the input's if they refuse it", () => {
    const errors = [
      protocolErrors.createErrorFromCode(10),
      new MultipleErrors('failed', [new ProtocolError('MESSAGE_TOO_LARGE'), new UserError('invalid')]),
      errorWith({ name: 'ResponseError', status: 404 }),
      errorWith({ status: 500, retriable: true, canRetry: true }),
    ];
    assert.deepEqual(
      errors.map(classify),
      errors.map(() => 'input'),
    );
  });

  it('is malformed if protobufjs misses a required field', () => {
    assert.equal(classify(errorWith({ name: 'ProtocolError', instance: {} })), 'malformed');
  });

  it('counts as an attempt if it is a stack overflow', async () => {
    const recurse = () => recurse() + 1;
    const inbox = newInbox((tx, message) => (message.offset === 0n ? recurse() : write(tx, message)));
    assert.deepEqual(await inbox.handleBatch([record(0, 0), record(0, 1)]), ['dead', 'applied']);
    assert.deepEqual(await rows('SELECT attempts FROM idem.dead_letter'), [[1]]);
  });
});
