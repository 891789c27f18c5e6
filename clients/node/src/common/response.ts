/** What is sent to the client. */

import { ENCODED_TWICE, holdsJsonObject, jsonOf } from './json.js';
import { safeToLog } from './safe-to-log.js';

export interface Response {
  status: number;
  headers: [name: string, value: string][];
  body: Buffer;
}

/** What a callback may return.  Without headers, the body is JSON. */
export interface NewResponse {
  status: number;
  headers?: readonly (readonly [name: string, value: string])[];
  body: string | Uint8Array;
}

export interface ResponseRow {
  status: string;
  headers: string;
  body: string | null;
}

/** Those about the key are as in idem_http_problem. */
const BAD_REQUESTS = {
  idempotency_key_missing: [
    'Idempotency-Key missing',
    'This operation needs an Idempotency-Key header. Make a new key for each new request, and keep it for retries.',
  ],
  idempotency_key_malformed: [
    'Idempotency-Key malformed',
    'Send one Idempotency-Key header, with a key of 1 to 255 characters and without control characters.',
  ],
  request_malformed: ['Request malformed', 'The body of the request is not valid.'],
} as const;

const RESPONSE_FORMS = 'json(status, document), or { status, body: string or bytes, headers: pairs }';
const PROBLEM_START = '{"type":"urn:idem:problem:';

/** The client's key or body is at fault: send its response, a 400. */
export class BadRequest extends Error {
  override readonly name = 'BadRequest';
  readonly code: keyof typeof BAD_REQUESTS;

  constructor(code: keyof typeof BAD_REQUESTS, options?: { cause?: unknown }) {
    super(code, options);
    this.code = code;
  }

  get response(): Response {
    const [title, detail] = BAD_REQUESTS[this.code];
    return problem(400, this.code, title, detail);
  }
}

/** The database is away or busy.  Send its response, a 503: retrying with the same key is safe. */
export class Unavailable extends Error {
  override readonly name = 'Unavailable';

  get response(): Response {
    return tryAgain();
  }
}

let hasWarned = false;

export function json(status: number, document: unknown): Response {
  if (!hasWarned && holdsJsonObject(document)) {
    hasWarned = true;
    process.emitWarning(`idem: ${ENCODED_TWICE}`);   // it knows no logger
  }
  const body = Buffer.from(jsonOf('the document', document));
  return { status, headers: [['content-type', 'application/json']], body };
}

export function tryAgain(): Response {
  const response = problem(503, 'try_again', 'Try again', 'Send the same request again, with the same key.');
  response.headers.push(['retry-after', '1']);
  return response;
}

function problem(status: number, code: string, title: string, detail: string): Response {
  const { body } = json(status, { type: `urn:idem:problem:${code}`, title, status, detail, code });
  return { status, headers: [['content-type', 'application/problem+json']], body };
}

/** The code of one of idem's problem documents, such as operation_in_progress. */
export function codeOf({ body }: Response): string | undefined {
  const isProblem = body.toString('utf8', 0, PROBLEM_START.length) === PROBLEM_START;
  return isProblem ? (JSON.parse(body.toString()) as { code: string }).code : undefined;
}

export function responseOf(row: ResponseRow): Response {
  return {
    status: Number(row.status),
    headers: JSON.parse(row.headers) as Response['headers'],
    body: Buffer.from(row.body ?? '', 'base64'),
  };
}

export function checked(callback: string, response: NewResponse | undefined): Response {
  const { status, body, headers = [['content-type', 'application/json']] } = response ?? {};
  if (typeof status !== 'number' || !(typeof body === 'string' || body instanceof Uint8Array)
    || !Array.isArray(headers)) {
    throw safeToLog(new TypeError(`${callback} must return ${RESPONSE_FORMS}`));
  }
  if (status >= 500) {
    throw safeToLog(new TypeError('a stored 5xx would be replayed to every retry: throw an error instead'));
  }
  return { status, headers: headers as Response['headers'], body: Buffer.from(body) };
}
