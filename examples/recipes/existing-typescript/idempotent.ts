// The wrapper for Next.js, Hono and any other handler that returns a Response of fetch.

import { createHash } from 'node:crypto';
import type { Id } from 'pg-idem';
import { runOnce } from './idempotency.js';

/** Rolls back the work of a handler that has returned a 5xx. */
class Failed extends Error {
  constructor(readonly response: Response) {
    super(`the handler returned ${response.status}`);
  }
}

/** A multipart form has a new boundary in each retry, so only the parts between the boundaries identify it. */
async function bodyOf(request: Request): Promise<Uint8Array> {
  const bytes = Buffer.from(await request.clone().arrayBuffer());
  const multipart = /^multipart\/form-data\b.*;\s*boundary="?([^";]+)/i.exec(request.headers.get('Content-Type') ?? '');
  if (!multipart) return bytes;
  const parts = bytes.toString('latin1').split(`--${multipart[1]}`);
  return Buffer.concat(parts.map((part) => createHash('sha256').update(part, 'latin1').digest()));
}

export async function idempotent(
  operation: string,
  principal: Id | undefined,
  request: Request,
  handle: () => Promise<Response>,
): Promise<Response> {
  const { pathname, search } = new URL(request.url);
  const incoming = {
    principal,
    key: request.headers.get('Idempotency-Key'),
    method: request.method,
    path: pathname + search,
    body: await bodyOf(request),
  };
  try {
    const { status, headers, body } = await runOnce(operation, incoming, async () => {
      const response = await handle();
      if (response.status >= 500) throw new Failed(response);
      const bytes = new Uint8Array(await response.arrayBuffer());
      return { status: response.status, headers: [...response.headers], body: bytes };
    });
    return new Response(body.length > 0 ? new Uint8Array(body) : null, { status, headers }); // a 204 needs null
  } catch (error) {
    if (error instanceof Failed) return error.response;
    throw error;
  }
}
