package shop.checkout;

import com.stripe.exception.StripeException;
import idem.Response;
import java.time.LocalDate;
import java.util.Optional;
import java.util.UUID;
import org.springframework.stereotype.Component;

/**
 * A checkout with Stripe: paying, 3-D Secure, renewals, the webhook, cancelling and refunds. Read README.md first.
 *
 * <p>Amounts are in Stripe's smallest unit of the order's currency: 4990 is 49.90 euros, but 4,990 yen. Your
 * controllers check that an order or a payment is the customer's, and call these methods outside any transaction.
 * Inside one, they throw {@link idem.Misuse}.
 *
 * <p>This is the only bean that you inject. The names of the others begin with "checkout.", so that they don't clash
 * with those of your own classes.
 */
@Component
public class Checkout {
    /**
     * What a customer wants to pay.
     *
     * @param amount the price that the customer has seen
     * @param paymentMethod the id of the payment method that Stripe.js has created
     * @param stripeCustomer the id of the customer at Stripe for whom the card is saved, or null to save none
     */
    public record Purchase(UUID order, long amount, String paymentMethod, String stripeCustomer) {
        /** A purchase that saves no card. */
        public Purchase(UUID order, long amount, String paymentMethod) {
            this(order, amount, paymentMethod, null);
        }
    }

    private final Payments payments;
    private final Outcomes outcomes;
    private final Refunds refunds;
    private final Ledger ledger;
    private final Events events;

    Checkout(Payments payments, Outcomes outcomes, Refunds refunds, Ledger ledger, Events events) {
        this.payments = payments;
        this.outcomes = outcomes;
        this.refunds = refunds;
        this.ledger = ledger;
        this.events = events;
    }

    /**
     * Pays for an order, if it costs the amount that the customer has seen. The order and the body, which names the
     * payment method, identify a retry.
     */
    public Response checkout(long customer, String key, byte[] body, Purchase purchase) {
        return payments.checkout(customer, key, body, purchase);
    }

    /** What Stripe.js needs for 3-D Secure, unless that is over. It is fetched, since it must not be stored. */
    public Optional<String> clientSecret(UUID paymentId) throws StripeException {
        return payments.clientSecret(paymentId);
    }

    /** Takes a webhook, with its raw body and its header Stripe-Signature. */
    public void receive(byte[] body, String signature) throws StripeException {
        events.receive(body, signature);
    }

    /** Declines the order's open payment if that is still possible, so that the order can get another price. */
    public void stopPayment(UUID order) {
        outcomes.stopPayment(order);
    }

    /**
     * Cancels the order, also while its payment is open. If that is charged, now or later, it gets refunded.
     *
     * @throws NotRefundable if there is no such order that is placed or cancelled
     */
    public void cancelOrder(UUID order) {
        outcomes.cancelOrder(order);
    }

    /**
     * Has a worker refund the amount, once for each order and key.
     *
     * @throws NotRefundable if the order is not paid, the amount is out of range, or the key has another amount
     */
    public void refundPart(UUID order, String key, long amount) {
        refunds.refundPart(order, key, amount);
    }

    /**
     * Closes a row of refund_for_a_person. To pay outside Stripe, call it first, and pay only if it does not throw.
     *
     * @param paidOtherwise what you are going to pay outside Stripe, or 0
     * @throws NotRefundable if that much is not owed, or a dispute holds it
     */
    public void closeRefund(UUID order, String key, long paidOtherwise) throws StripeException {
        refunds.closeRefund(order, key, paidOtherwise);
    }

    /** Repeats a closeRefund that a restore has lost. The person has paid already, whatever the rows now say. */
    public void closeRefundAgain(UUID order, String key, long paidOtherwise) {
        refunds.closeRefundAgain(order, key, paidOtherwise);
    }

    /** Copies a charge's refunds and disputes from Stripe, for when your books show a difference. */
    public void copyLedger(String intentId) throws StripeException {
        ledger.copyLedger(intentId, Deadline.inTimeout());
    }

    /**
     * Places the order for a subscription's period, and has a worker pay it with a saved card. A repeat changes
     * nothing.
     *
     * @param subscription the id of one customer's subscription
     * @param period the first day that the order pays for
     * @return the order
     * @throws NotPayable if the amount is not above zero
     */
    public UUID renew(long customer, String subscription, LocalDate period, long amount, String currency,
            String stripeCustomer, String paymentMethod) {
        return payments.renew(customer, subscription, period, amount, currency, stripeCustomer, paymentMethod);
    }

    /**
     * Has a worker try a declined order again with a saved card, once for each key.
     *
     * @throws NotPayable if the order is not open, or has a payment that is not declined
     */
    public void retryRenewal(UUID order, String key, String stripeCustomer, String paymentMethod) {
        payments.retryRenewal(order, key, stripeCustomer, paymentMethod);
    }
}
