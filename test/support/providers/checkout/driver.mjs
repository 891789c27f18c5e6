// Serves the functions of a compiled copy of the recipe in TypeScript, as remote_shop.py describes.

import { createServer } from 'node:http';
import { json } from 'node:stream/consumers';
import Stripe from 'stripe';
import * as recipe from './checkout.js';

const calls = {
  payment: [recipe.pay, recipe.ask],
  renewal: [recipe.renewal, recipe.ask],
  refund: [recipe.refund, recipe.askRefund],
};

const workers = [];

const commands = {
  async checkout(key, body, order, amount, paymentMethod, stripeCustomer) {
    const purchase = { order, amount: Number(amount), paymentMethod, stripeCustomer: stripeCustomer || undefined };
    const response = await recipe.checkout(42, key, Buffer.from(body), purchase);
    return `${response.status} ${response.body}`;
  },
  client_secret: recipe.clientSecret,
  receive: (body, signature) => recipe.receive(Buffer.from(body), signature),
  cancel_order: recipe.cancelOrder,
  stop_payment: recipe.stopPayment,
  close_abandoned: recipe.closeAbandoned,
  refund_part: (order, key, amount) => recipe.refundPart(order, key, Number(amount)),
  close_refund: (order, key, amount) => recipe.closeRefund(order, key, Number(amount)),
  close_refund_again: (order, key, amount) => recipe.closeRefundAgain(order, key, Number(amount)),
  copy_ledger: recipe.copyLedger,
  renew: (customer, subscription, period, amount, currency, stripeCustomer, paymentMethod) =>
    recipe.renew({ customer, subscription, period, amount: Number(amount), currency, stripeCustomer, paymentMethod }),
  retry_renewal: recipe.retryRenewal,
  reconcile_after_restore: recipe.reconcileAfterRestore,
  start(operation, job) {
    const stop = new AbortController();
    const [call, ask] = calls[operation];
    workers.push({ stop, ended: call.work({ ask: job === 'ask' ? ask : undefined, signal: stop.signal }) });
  },
  stop() {
    const { stop, ended } = workers.pop();
    stop.abort();
    return ended;
  },
};

function answerTo(error) {
  if (error instanceof Stripe.errors.StripeError) {
    return [502, error.type];
  }
  const isRefusal = error instanceof recipe.NotPayable || error instanceof recipe.NotRefundable;
  return isRefusal ? [409, error.message] : [500, error.stack];
}

const server = createServer(async (request, response) => {
  const [command, ...values] = await json(request);
  try {
    response.end((await commands[command](...values)) ?? '');
  } catch (error) {
    const [status, text] = answerTo(error);
    response.writeHead(status).end(text);
  }
});
server.listen(0, '127.0.0.1', () => console.log(`listening on ${server.address().port}`));
