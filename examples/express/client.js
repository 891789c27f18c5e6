// Places an order, once, whatever becomes of requests and answers.
//
// Usage: node client.js URL KEY BODY

// Sends a request until its outcome is known.
//
// Make the key with the order, and store it with that before you call this.  Then a program that
// was started anew asks for the same order, and not for another one.
async function send(url, key, body, patience = 300_000) {
  const headers = { Authorization: 'Bearer token-of-asha', 'Idempotency-Key': key, 'Content-Type': 'application/json' };
  const deadline = Date.now() + patience;
  for (let pause = 500; ; pause = Math.min(2 * pause, 60_000)) {
    let wait = pause * (1 + Math.random()) / 2;         // so that not all clients come at once
    try {
      const answer = await fetch(url, { method: 'POST', headers, body, signal: AbortSignal.timeout(5000) });
      const text = await answer.text();
      if (!isOpen(answer.status, text)) return `${answer.status} ${text}`;
      console.error('status', answer.status);
      wait = Math.max(wait, milliseconds(answer.headers.get('Retry-After') ?? '0') || 0);
    } catch (error) {                                   // the order may have been placed or not
      console.error('no answer:', error.cause?.message ?? error.message);
    }
    if (Date.now() + wait > deadline) throw new Error(`The outcome of ${key} is not known yet: ask again with this key.`);
    await new Promise((resolve) => setTimeout(resolve, wait));
  }
}

// Whether the same request has to be sent again.  A 409 for a key that was reused is final, and so is
// a 202 of the service's own, such as one for a job that it has queued.
function isOpen(status, text) {
  if (status === 202) return text.includes('operation_uncertain');
  if (status === 409) return text.includes('operation_in_progress');
  return status === 429 || status >= 500;
}

// The header has seconds or a date.
function milliseconds(retryAfter) {
  return /^\d+$/.test(retryAfter) ? 1000 * retryAfter : Date.parse(retryAfter) - Date.now();
}

console.log(await send(...process.argv.slice(2)));
