// Reads shop.orders into an inbox, until a signal comes, stop aborts or a fault sets the exit code.  Each inbox needs its own group.

import { Consumer } from '@platformatic/kafka';

const topics = ['shop.orders'];

export async function consumeOrders(inbox, groupId, brokers, stop = new AbortController()) {
  const createConsumer = () => new Consumer({
    bootstrapBrokers: brokers.split(','),
    clientId: groupId,
    groupId,
    sessionTimeout: 10000,      // how long a member that could not leave keeps its partitions
    maxWaitTime: 1000,
  });

  process.once('SIGINT', () => stop.abort());
  process.once('SIGTERM', () => stop.abort());

  try {
    // A wrong address or a missing topic ends the program; consume would wait for them.
    const probe = createConsumer();
    await probe.metadata({ topics });
    await probe.close();

    await inbox.consume(createConsumer, { topics, signal: stop.signal });
  } catch (error) {
    console.error(error.message);
    if (error.code === 'PLT_KFK_UNSUPPORTED_API') console.error('This consumer needs Apache Kafka, not examples/broker.');
    process.exitCode = 1;
  }
}
