// Builds the package, and runs its tests in a database of their own, on the server that PGHOST and so on name.
//
// Usage: npm test [-- [--test-name-pattern=PATTERN] [FILE...]], with any other option of node --test as --name=value

import { spawn } from 'node:child_process';
import { randomBytes } from 'node:crypto';
import { once } from 'node:events';
import { existsSync, readdirSync, readFileSync } from 'node:fs';
import pg from 'pg';

const PLAIN_SQL = '../python/idem/idem-plain.sql'; // the build copies it into the package
const name = `idem_test_${randomBytes(8).toString('hex')}`; // of the database, and of the role
const password = randomBytes(16).toString('hex');
const interruption = new AbortController();

class Failure extends Error {}

const read = (path) => readFileSync(path, 'utf8');

async function execute(statement, database = process.env.PGDATABASE ?? 'postgres') {
  const client = new pg.Client({ database, connectionTimeoutMillis: 10_000 });
  await client.connect();
  try {
    return await client.query(statement);
  } finally {
    await client.end();
  }
}

async function run(command, parameters, environment) {
  const child = spawn(command, parameters, {
    stdio: 'inherit',
    env: { ...process.env, ...environment },
    signal: interruption.signal,
  });
  const [status] = await once(child, 'exit');
  if (status !== 0) throw new Failure(`${[command, ...parameters].join(' ')} has failed`);
}

async function requireServer() {
  try {
    const { rows } = await execute(
      'SELECT FROM pg_roles WHERE rolname = current_user AND (rolsuper OR rolcreatedb AND rolcreaterole)',
    );
    if (rows.length === 0) throw new Error('the role lacks a right');
  } catch (error) {
    throw new Failure(
      'The tests need PostgreSQL 15 or newer, and a role with CREATEDB and CREATEROLE. ' +
        `Set PGHOST, PGPORT, PGUSER and PGPASSWORD. (${error.message || error.code})`,
    );
  }
}

// They have a package.json of their own, because "npm pack" installs the package's devDependencies.
async function installLibraries() {
  const isInstalled = ([library, wanted]) => {
    const version = wanted.split('@').at(-1); // that of an alias follows a name
    const path = `test/node_modules/${library}/package.json`;
    return existsSync(path) && JSON.parse(read(path)).version === version;
  };
  if (!Object.entries(JSON.parse(read('test/package.json')).dependencies).every(isInstalled)) {
    await run('npm', ['install', '--prefix=test', '--ignore-scripts', '--no-package-lock', '--no-audit', '--no-fund']);
  }
  const generated = 'test/node_modules/.prisma/client/schema.prisma';
  const words = (path) => read(path).replace(/\s+/g, ' '); // Prisma formats its copy
  if (!existsSync(generated) || words(generated) !== words('test/schema.prisma')) {
    await run('npm', ['run', '--prefix=test', 'generate'], { CHECKPOINT_DISABLE: '1' });
  }
}

async function inOwnDatabase(action) {
  try {
    await execute(`CREATE ROLE ${name} LOGIN PASSWORD '${password}' ROLE CURRENT_USER`); // so that we may end its sessions
    await execute(`CREATE DATABASE ${name} TEMPLATE template0 ENCODING 'UTF8' LOCALE 'C'`);
    await execute(read(PLAIN_SQL), name);
    await execute(read('test/schema.sql').replaceAll(':role', name), name);
    await action({ PGDATABASE: name, PGUSER: name, PGPASSWORD: password });
  } finally {
    // Unless the role is a superuser, WITH (FORCE) fails if autovacuum or another worker is in the database.
    await execute(`SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE usename = '${name}'`);
    await execute(`DROP DATABASE IF EXISTS ${name}`);
    await execute(`DROP ROLE IF EXISTS ${name}`);
  }
}

const given = process.argv.slice(2);
const options = given.filter((word) => word.startsWith('-'));
const files = given.filter((word) => !word.startsWith('-'));
if (files.length === 0)
  files.push(
    ...readdirSync('test')
      .filter((file) => file.endsWith('.test.js'))
      .map((file) => `test/${file}`),
  );

for (const signal of ['SIGINT', 'SIGTERM']) process.on(signal, () => interruption.abort());
try {
  await requireServer();
  await installLibraries();
  await run('npm', ['run', '--silent', 'build']);
  await inOwnDatabase((login) =>
    run(process.execPath, ['--test', '--test-concurrency=1', ...options, ...files], {
      ...login,
      IDEM_NAMESPACE: 'test', // for the listings and recipes
    }),
  );
} catch (error) {
  console.error(error instanceof Failure || interruption.signal.aborted ? error.message : error);
  process.exitCode = 1;
}
