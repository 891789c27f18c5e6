#!/usr/bin/env node
/** npx --no pg-idem sql */

import { readFileSync } from 'node:fs';
import { join } from 'node:path';

if (process.argv.slice(2).join(' ') === 'sql') {
  process.stdout.write(readFileSync(join(__dirname, 'idem-plain.sql')));
} else {
  console.error("Usage: npx --no pg-idem sql\nPrints idem's plain SQL install, for psql or a migration tool.");
  process.exitCode = 2;
}
