"""A checkout with Stripe: paying, 3-D Secure, renewals, the webhook, cancelling and refunds.  Read README.md first.

Amounts are in Stripe's smallest unit of the order's currency: 4990 is 49.90 euros, but 4,990 yen.  Your handlers check
that an order or a payment is the customer's, and call these functions outside any transaction.
"""

from .events import close_abandoned, receive
from .ledger import copy_ledger
from .outcomes import cancel_order, stop_payment
from .payments import NotPayable, ask, checkout, client_secret, pay, renew, renewal, retry_renewal
from .refunds import NotRefundable, ask_refund, close_refund, refund, refund_part
from .restore import ask_after_restore, close_refund_again, reconcile_after_restore
from .settings import database
from .workers import work

__all__ = [
    'NotPayable',
    'NotRefundable',
    'ask',
    'ask_after_restore',
    'ask_refund',
    'cancel_order',
    'checkout',
    'client_secret',
    'close_abandoned',
    'close_refund',
    'close_refund_again',
    'copy_ledger',
    'database',
    'pay',
    'receive',
    'reconcile_after_restore',
    'refund',
    'refund_part',
    'renew',
    'renewal',
    'retry_renewal',
    'stop_payment',
    'work',
]
