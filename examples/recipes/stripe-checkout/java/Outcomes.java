package shop.checkout;

import com.stripe.exception.InvalidRequestException;
import com.stripe.exception.StripeException;
import com.stripe.model.PaymentIntent;
import com.stripe.model.StripeError;
import idem.Event;
import idem.Idem;
import java.time.OffsetDateTime;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.Set;
import java.util.UUID;
import org.slf4j.Logger;
import org.slf4j.LoggerFactory;
import org.springframework.stereotype.Component;

/**
 * What has become of a payment.
 *
 * <p>A payment's row has the id of its intent before that is confirmed. So any doubt about a payment ends in the same
 * way: {@link #outcome} looks at the intent, and cancels it unless it is too late.
 */
@Component("checkout.outcomes")
class Outcomes {
    /** Only a declined payment has a reason. */
    record Outcome(String state, String reason, String stripeCode) {
        Outcome(String state) {
            this(state, null, null);
        }
    }

    /** Why a payment is being stopped, with Stripe's code if there is one. */
    record Failure(String reason, String stripeCode) {
        Failure(String reason) {
            this(reason, null);
        }
    }

    record Payment(String intent, long amount, String currency, boolean offSession, String reason, String stripeCode,
            OffsetDateTime createdAt) { }

    static final Set<String> CANNOT_CANCEL = Set.of("succeeded", "processing", "canceled");

    private static final Logger LOG = LoggerFactory.getLogger(Outcomes.class);
    private static final String IS_OPEN = "state IN ('PENDING', 'UNKNOWN', 'requires_action', 'processing')";

    private final Idem idem;
    private final Tables tables;
    private final StripeApi stripe;
    private final Refunds refunds;

    Outcomes(Idem idem, Tables tables, StripeApi stripe, Refunds refunds) {
        this.idem = idem;
        this.tables = tables;
        this.stripe = stripe;
        this.refunds = refunds;
    }

    Payment paymentOf(UUID paymentId) {
        return tables.query(Payment.class, """
            SELECT intent, amount, currency, off_session, reason, stripe_code, created_at
            FROM payment WHERE payment_id = ?""", paymentId).getFirst();
    }

    private UUID orderOf(UUID paymentId) {
        return tables.sql("SELECT order_id FROM payment WHERE payment_id = ?", paymentId).query(UUID.class).single();
    }

    /** The first caller wins. Returns the payment's intent, or "" if it will never have one. */
    String keepIntent(UUID paymentId, String intentId) {
        return tables.transactionFor(() -> {
            // If a crash or a failover lost this commit, the payment would be declined although it was charged.
            tables.sql("""
                SELECT set_config('synchronous_commit', 'on', true)
                WHERE current_setting('synchronous_commit') IN ('off', 'local')""").query().listOfRows();
            return tables.sql("UPDATE payment SET intent = coalesce(intent, ?) WHERE payment_id = ? RETURNING intent",
                intentId, paymentId).query(String.class).single();
        });
    }

    /** As keepIntent, for an intent from before a restore. A renewal may have been placed again at another price. */
    String adoptIntent(UUID paymentId, PaymentIntent intent) {
        tables.transaction(() -> {
            tables.lock(orderOf(paymentId));
            tables.sql("""
                WITH changed AS (
                    UPDATE payment SET amount = :amount, currency = :currency WHERE payment_id = :payment
                    AND intent IS NULL AND (amount, lower(currency)) <> (:amount, :currency) RETURNING order_id)
                UPDATE orders SET amount = :amount, currency = :currency WHERE order_id IN (TABLE changed)""")
                .params(Map.of("payment", paymentId, "amount", intent.getAmount(), "currency", intent.getCurrency()))
                .update();
        });
        return keepIntent(paymentId, intent.getId());
    }

    /** The first reason wins, and only the card's replaces it. */
    private void keepReason(UUID paymentId, Failure failure) {
        String change = """
            UPDATE payment SET reason = ?, stripe_code = ?
            WHERE payment_id = ? AND %s AND (reason IS NULL OR ? = 'card')""".formatted(IS_OPEN);
        tables.transaction(
            () -> tables.sql(change, failure.reason(), failure.stripeCode(), paymentId, failure.reason()).update());
    }

    /** Takes an error object of Stripe, from an answer or from an intent's last_payment_error. */
    static Failure whyItFailed(StripeError error) {
        String code = error.getCode();
        // Other decline codes are left out, since the customer sees this one, and must not read "stolen_card".
        if ("authentication_required".equals(error.getDeclineCode())) {
            return new Failure("card", "authentication_required");
        }
        if ("card_error".equals(error.getType()) || "payment_intent_authentication_failure".equals(code)) {
            return new Failure("card", code);
        }
        if ("payment_intent_unexpected_state".equals(code)) {
            return new Failure("cancelled_at_stripe", code);
        }
        return new Failure("invalid_request_error".equals(error.getType()) ? "invalid_request" : "no_answer", code);
    }

    /** Stops the payment unless it is too late. After "declined", nothing can charge it. */
    Outcome outcome(UUID paymentId, Deadline deadline, Failure failure) throws StripeException {
        keepReason(paymentId, failure);     // first, so that whoever finds the payment stopped also finds why
        String intentId = keepIntent(paymentId, "");    // this bars a send that is still creating its intent
        if (!intentId.isEmpty()) {
            PaymentIntent intent = stripe.v1().paymentIntents().retrieve(intentId, deadline.options());
            if (intent.getLastPaymentError() != null) {     // cancelling clears it
                keepReason(paymentId, whyItFailed(intent.getLastPaymentError()));
            }
            // Even an intent that has failed is cancelled, since a browser that has its secret could confirm it again.
            String status = cancelIntent(intent, deadline);
            if (!"canceled".equals(status)) {
                return new Outcome(status);
            }
        }
        Payment payment = paymentOf(paymentId);
        String reason = Objects.requireNonNullElse(payment.reason(), failure.reason());
        return new Outcome("declined", reason, payment.stripeCode());
    }

    /** Returns its status. It may have succeeded meanwhile, or the webhook of a decline may have cancelled it first. */
    String cancelIntent(PaymentIntent intent, Deadline deadline) throws StripeException {
        if (CANNOT_CANCEL.contains(intent.getStatus())) {
            return intent.getStatus();
        }
        var intents = stripe.v1().paymentIntents();
        try {
            return intents.cancel(intent.getId(), deadline.options()).getStatus();
        } catch (InvalidRequestException error) {
            String status = intents.retrieve(intent.getId(), deadline.options()).getStatus();
            if (!CANNOT_CANCEL.contains(status)) {
                throw error;
            }
            return status;
        }
    }

    /** The one place that stores and announces an outcome. A late or repeated one changes nothing. */
    void record(UUID paymentId, Outcome result) {
        UUID order = orderOf(paymentId);
        tables.lock(order);     // or this and cancelOrder could each miss the other's commit, and neither would refund
        // A payment that waits for its customer keeps the reason of whoever is stopping it.
        var change = tables.sql("""
            UPDATE payment SET state = ?, reason = CASE ? WHEN 'requires_action' THEN reason ELSE ? END, stripe_code = ?
            WHERE payment_id = ? AND %s AND state <> ?
            RETURNING order_id AS order, state, reason, stripe_code, amount, currency,
                encode(sha256(convert_to(call_key, 'UTF8')), 'hex') AS call_id""".formatted(IS_OPEN),
            result.state(), result.state(), result.reason(), result.stripeCode(), paymentId, result.state());
        for (Map<String, Object> changed : change.query().listOfRows()) {
            idem.emit(Event.of("payments", paymentId, "payment-changed", changed).aggregateId(order));
            refunds.refundIfCancelled(order);
        }
    }

    List<UUID> openPayments(String condition, Object... values) {
        String open = "SELECT payment_id FROM payment WHERE " + IS_OPEN + " AND " + condition;
        return tables.query(UUID.class, open, values);
    }

    void close(UUID paymentId, Failure failure) throws StripeException {
        Outcome result = outcome(paymentId, Deadline.inTimeout(), failure);
        tables.transaction(() -> record(paymentId, result));
    }

    /** In a restored or cloned database, a row may lack the intent that the original has charged, or is charging. */
    boolean isCopy() {
        String reason = tables.query(String.class, "SELECT idem_copy_reason()").getFirst();
        if (reason != null) {
            LOG.warn("this database is a copy ({}), so the checkout stops no payment until idem_resume()", reason);
        }
        return reason != null;
    }

    /** A payment that can't be closed now is left to the webhook, to a worker or to closeAbandoned. */
    void tryToClose(List<UUID> payments, String reason) {
        if (payments.isEmpty() || isCopy()) {
            return;
        }
        for (UUID paymentId : payments) {
            try {
                close(paymentId, new Failure(reason));
            } catch (StripeException error) {
                LOG.warn("payment {} stays open: {}", paymentId, StripeApi.describe(error));
            }
        }
    }

    void stopPayment(UUID order) {
        tryToClose(openPayments("order_id = ?", order), "replaced");
    }

    void cancelOrder(UUID order) {
        tables.transaction(() -> {
            int changed = tables
                .sql("UPDATE orders SET state = 'cancelled' WHERE order_id = ? AND state = 'placed'", order).update();
            if (changed > 0) {
                idem.emit("shop.orders", order, "order-cancelled", Map.of("order", order));
            } else if (tables.lock(order).filter(locked -> "cancelled".equals(locked.state())).isEmpty()) {
                throw new NotRefundable("order_not_cancellable");
            }
            refunds.refundIfCancelled(order);
            // With a reason, no worker charges the payment, even if this process gets no further.
            String stop = "UPDATE payment SET reason = 'order_cancelled' WHERE order_id = ? AND reason IS NULL AND ";
            tables.sql(stop + IS_OPEN, order).update();
        });
        tryToClose(openPayments("order_id = ?", order), "order_cancelled");     // only to spare a charge and its refund
    }
}
