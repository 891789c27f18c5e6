// Emits JSON text with each cast, and bytes, through postgres.js.

const sql = require('postgres').default();

const json = JSON.stringify({ n: 1 });

sql.begin(async (tx) => {
  await tx`SELECT outbox_emit('t', ${42}, 'jsonb', ${json}::jsonb)`;
  await tx`SELECT outbox_emit('t', ${42}, 'text', ${json}::text::jsonb)`;
  await tx`SELECT outbox_emit('t', ${'k'}, 'bytes', NULL, payload_bytes => ${Buffer.from([0, 255])}::bytea)`;
}).finally(() => sql.end());
