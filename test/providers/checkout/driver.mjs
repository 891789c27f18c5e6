// Serves the functions of a compiled copy of checkout.ts, as remote_shop.py describes.

import { createServer } from 'node:http';
import { json } from 'node:stream/consumers';
import Stripe from 'stripe';
import * as recipe from './checkout.js';

const workers = [];

const commands = {
  async checkout(key, body, order, amount, paymentMethod) {
    const purchase = { order, amount: Number(amount), paymentMethod };
    const response = await recipe.checkout(42, key, Buffer.from(body), purchase);
    return `${response.status} ${response.body}`;
  },
  client_secret: recipe.clientSecret,
  receive: (body, signature) => recipe.receive(Buffer.from(body), signature),
  cancel_order: recipe.cancelOrder,
  close_abandoned: recipe.closeAbandoned,
  start(loop) {
    const stop = new AbortController();
    const call = loop === 'refund' ? recipe.refund : recipe.pay;
    const ask = { ask: recipe.ask, ask_after_restore: recipe.askAfterRestore }[loop];
    workers.push({ stop, ended: call.work({ ask, signal: stop.signal }) });
  },
  stop() {
    const { stop, ended } = workers.pop();
    stop.abort();
    return ended;
  },
};

const server = createServer(async (request, response) => {
  const [command, ...values] = await json(request);
  try {
    response.end((await commands[command](...values)) ?? '');
  } catch (error) {
    const isOfStripe = error instanceof Stripe.errors.StripeError;
    response.writeHead(isOfStripe ? 502 : 500).end(isOfStripe ? error.type : error.stack);
  }
});
server.listen(0, '127.0.0.1', () => console.log(`listening on ${server.address().port}`));
