// Usage: worker.cjs CONCURRENCY PORT OPERATION...  worker.py with the TypeScript package.

const { createRequire } = require('node:module');

const load = createRequire(`${process.env.IDEM_NODE_PACKAGE}/`);
const { createIdem, fromPg, NotSent } = load('.');
const { Pool } = load('pg');
const [concurrency, port, ...operations] = process.argv.slice(2);

const pool = new Pool({ max: 10 }).on('error', (error) => console.warn(`an idle connection: ${error.message}`));
const idem = createIdem(fromPg(pool));
const stop = new AbortController();
process.on('SIGTERM', () => stop.abort());

function work(operation) {
  async function send({ key, callKey }, signal) {
    const url = `http://127.0.0.1:${port}/${operation}/${key}/${callKey}/${process.pid}`;
    const { status } = await fetch(url, { method: 'POST', signal }).catch((error) => {
      throw error.cause?.code === 'ECONNREFUSED' ? new NotSent({ cause: error }) : error;
    });
    if (status === 429) throw new NotSent();
    return status === 200 || null;
  }

  const window = operation === 'payment' ? { dedupWindow: '1h' } : {};
  const call = idem.call(operation, {
    namespace: 'workers', timeout: '5s', backoff: '200ms', ...window, send,
    independentFailures: operation === 'webhook',
  });
  return call.work({ concurrency: Number(concurrency), signal: stop.signal });
}

Promise.all(operations.map(work)).then(() => pool.end());
