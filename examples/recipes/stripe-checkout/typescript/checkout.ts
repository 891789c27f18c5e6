/**
 * A checkout with Stripe: paying, 3-D Secure, renewals, the webhook, cancelling and refunds. Read README.md first.
 *
 * Amounts are in Stripe's smallest unit of the order's currency: 4990 is 49.90 euros, but 4,990 yen. Your handlers
 * check that an order or a payment is the customer's, and call these functions outside any transaction.
 */

export { closeAbandoned, receive } from './checkout/events.js';
export { copyLedger } from './checkout/ledger.js';
export { cancelOrder, stopPayment } from './checkout/outcomes.js';
export {
  ask,
  checkout,
  clientSecret,
  NotPayable,
  pay,
  type Purchase,
  renew,
  renewal,
  type RenewalOrder,
  retryRenewal,
} from './checkout/payments.js';
export { askRefund, closeRefund, NotRefundable, refund, refundPart } from './checkout/refunds.js';
export { askAfterRestore, closeRefundAgain, reconcileAfterRestore } from './checkout/restore.js';
export { database } from './checkout/settings.js';
export { work } from './checkout/workers.js';
