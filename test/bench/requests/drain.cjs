// Usage: drain.cjs idem|graphile CALLS  Adds so many calls, makes them at a provider that answers at once, and prints
// the seconds that all but the first fifth took.

const { createRequire } = require('node:module');

const load = createRequire(`${process.env.IDEM_NODE_PACKAGE}/`);
const { createIdem, fromPg } = load('.');
const { Logger, run, runMigrations } = load('graphile-worker');
const { Pool } = load('pg');

const CONCURRENCY = 32;
const calls = Number(process.argv[3]);
const pool = new Pool({ max: 10 }).on('error', console.error);
pool.on('connect', (client) => client.on('error', console.error));
const done = new AbortController();
const times = [];

function send() {
  if (times.push(performance.now()) === calls) done.abort();
  return true;
}

const workers = {
  async idem() {
    for (let start = 0; start < calls; start += 1000) {
      await pool.query(`
        SELECT idem_schedule('bench', gen_random_uuid(), 'sms', '{"to": 7}', namespace => 'bench')
        FROM generate_series(1, 1000)`);
    }
    const sms = createIdem(fromPg(pool)).call('sms', { namespace: 'bench', timeout: '1min', dedupWindow: '1h', send });
    await sms.work({ concurrency: CONCURRENCY, signal: done.signal });
  },

  async graphile() {
    const options = { pgPool: pool, logger: new Logger(() => () => {}) };
    await runMigrations(options);
    await pool.query(`SELECT graphile_worker.add_job('sms', '{"to": 7}') FROM generate_series(1, $1::int)`, [calls]);
    const runner = await run({ ...options, concurrency: CONCURRENCY, taskList: { sms: send } });
    done.signal.addEventListener('abort', () => runner.stop());
    await runner.promise;
  },
};

workers[process.argv[2]]().then(() => {
  console.log((times.at(-1) - times[calls / 5 - 1]) / 1000);
  return pool.end();
});
