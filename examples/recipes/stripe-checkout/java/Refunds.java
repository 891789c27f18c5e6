package shop.checkout;

import com.stripe.exception.CardException;
import com.stripe.exception.InvalidRequestException;
import com.stripe.exception.StripeException;
import com.stripe.param.RefundCreateParams;
import idem.Attempt;
import idem.Call;
import idem.Idem;
import java.time.Duration;
import java.util.Objects;
import java.util.Optional;
import java.util.UUID;
import org.slf4j.Logger;
import org.slf4j.LoggerFactory;
import org.springframework.beans.factory.annotation.Value;
import org.springframework.stereotype.Component;

/** A refund is a row with a key and an amount before it is a call. One that does not go through reaches a person. */
@Component("checkout.refunds")
class Refunds {
    record Context(UUID order, UUID payment, String intent, String key, long amount) { }

    record RefundOutcome(String state, String stripeCode) { }

    record Charge(UUID orderId, UUID paymentId, String intent, long disputed, long rest) { }

    private static final Logger LOG = LoggerFactory.getLogger(Refunds.class);
    private static final String ORDER_CANCELLED = "order-cancelled";

    private final Tables tables;
    private final StripeApi stripe;
    private final Ledger ledger;
    private final Call<Context, RefundOutcome> refund;

    Refunds(Idem idem, Tables tables, StripeApi stripe, Ledger ledger, @Value("${idem.namespace}") String namespace) {
        this.tables = tables;
        this.stripe = stripe;
        this.ledger = ledger;
        refund = idem.call("refund", Context.class)
            .namespace(namespace).timeout(Settings.TIMEOUT)
            .dedupWindow(Duration.ofHours(23))      // Stripe keeps a key for 24
            .send(this::sendRefund)
            .settle(this::settleRefund)
            .build();
    }

    Call<Context, RefundOutcome> refund() {
        return refund;
    }

    void refundIfCancelled(UUID order) {
        if (tables.lock(order).filter(locked -> "cancelled".equals(locked.state())).isPresent()) {
            tables.sql("SELECT * FROM refundable WHERE order_id = ? AND rest > 0", order).query(Charge.class).list()
                .forEach(charge -> owe(charge, ORDER_CANCELLED, charge.rest()));
        }
    }

    void refundPart(UUID order, String partKey, long amount) {
        Tables.requireId(partKey, "key");
        String key = "part:" + partKey;
        tables.transaction(() -> {
            Charge charge = lockCharge(order);
            Optional<Long> earlier = tables
                .sql("SELECT amount FROM refund WHERE payment_id = ? AND key = ?", charge.paymentId(), key)
                .query(Long.class).optional();
            if (earlier.isPresent() && earlier.get() != amount) {
                throw new NotRefundable("key_has_other_amount");
            }
            if (earlier.isEmpty() && (amount <= 0 || amount > charge.rest())) {
                throw new NotRefundable("amount_out_of_range");
            }
            owe(charge, key, amount);
        });
    }

    void closeRefund(UUID order, String key, long paidOtherwise) throws StripeException {
        for (String intentId : tables.query(String.class, "SELECT intent FROM refundable WHERE order_id = ?", order)) {
            ledger.copyLedger(intentId, Deadline.inTimeout());      // the money may have gone back meanwhile
        }
        tables.transaction(() -> {
            Charge charge = lockCharge(order);
            long owed = tables.sql("SELECT owed FROM refund_for_a_person WHERE order_id = ? AND key = ?", order, key)
                .query(Long.class).optional().orElseThrow(() -> new NotRefundable("not_owed"));
            if (paidOtherwise < 0 || paidOtherwise > owed) {
                throw new NotRefundable("amount_out_of_range");
            }
            if (paidOtherwise > Math.max(charge.rest() - charge.disputed(), 0)) {
                throw new NotRefundable("disputed");        // the customer's bank has taken it back
            }
            tables.sql("UPDATE refund SET paid_otherwise = ? WHERE payment_id = ? AND key = ?",
                paidOtherwise, charge.paymentId(), key).update();
            ledger.announceRefund(charge.paymentId(), key);
        });
    }

    void closeRefundAgain(UUID order, String key, long paidOtherwise) {
        tables.transaction(() -> {
            if (tables.sql("SELECT idem_copy_reason()").query(String.class).optional().isEmpty()) {
                throw new IllegalStateException(
                    "closeRefundAgain is only for a restored database, before idem_resume()");
            }
            UUID paymentId = lockCharge(order).paymentId();
            if (paidOtherwise != 0) {       // the refund's row may be lost too
                tables.sql("""
                    INSERT INTO refund (payment_id, key, amount, state) VALUES (?, ?, ?, 'failed')
                    ON CONFLICT DO NOTHING""", paymentId, key, paidOtherwise).update();
            }
            int changed = tables.sql("""
                UPDATE refund SET paid_otherwise = ?, state = CASE state WHEN 'due' THEN 'failed' ELSE state END
                WHERE payment_id = ? AND key = ?""", paidOtherwise, paymentId, key).update();
            if (changed > 0) {
                ledger.announceRefund(paymentId, key);
            }
        });
    }

    private Charge lockCharge(UUID order) {
        tables.lock(order);
        return tables.sql("SELECT * FROM refundable WHERE order_id = ?", order).query(Charge.class).optional()
            .orElseThrow(() -> new NotRefundable("order_not_paid"));
    }

    /** The row outlasts idem's record of the call, so a key is used once for ever. */
    private void owe(Charge charge, String key, long amount) {
        int inserted = tables.sql(
            "INSERT INTO refund (payment_id, key, amount, state) VALUES (?, ?, ?, 'due') ON CONFLICT DO NOTHING",
            charge.paymentId(), key, amount).update();
        if (inserted > 0) {
            ledger.announceRefund(charge.paymentId(), key);
            refund.schedule("system:refund", charge.intent() + ":" + key,
                new Context(charge.orderId(), charge.paymentId(), charge.intent(), key, amount));
        }
    }

    /** Returns null if Stripe does not have it, which to idem is no result. */
    RefundOutcome lookUpRefund(Attempt<Context> attempt, Deadline deadline) throws StripeException {
        Context context = attempt.context();
        ledger.copyLedger(context.intent(), deadline);
        String state = tables.query(String.class, "SELECT state FROM refund WHERE payment_id = ? AND key = ?",
            context.payment(), context.key()).getFirst();
        return "due".equals(state) ? null : new RefundOutcome(state, null);
    }

    private RefundOutcome sendRefund(Attempt<Context> attempt, Duration left) throws StripeException {
        Context context = attempt.context();
        var deadline = Deadline.in(left);
        RefundOutcome found = lookUpRefund(attempt, deadline);
        if (found != null) {        // after a restore, Stripe may have it and no longer its key
            return found;
        }
        // After a refund by hand in the meantime, a cancelled order gets what is left, and a part is refused.
        long rest = tables.query(Long.class, "SELECT rest FROM refundable WHERE intent = ?", context.intent())
            .getFirst();
        long amount = context.amount() + Math.min(rest, 0);
        if (amount <= 0 || (rest < 0 && !ORDER_CANCELLED.equals(context.key()))) {
            return new RefundOutcome("failed", "amount_too_large");
        }
        var params = RefundCreateParams.builder()
            .setPaymentIntent(context.intent()).setAmount(amount).putMetadata("refund_key", context.key()).build();
        try {
            stripe.v1().refunds().create(params, deadline.options(attempt.callKey()));
        } catch (CardException | InvalidRequestException error) {
            LOG.warn("refund of {}: {}", context.intent(), StripeApi.describe(error));
            return new RefundOutcome("failed", error.getCode());
        }
        return lookUpRefund(attempt, deadline);
    }

    /** For the worker, once the window is over. A repeat could refund twice by then, so a person takes over. */
    RefundOutcome askRefund(Attempt<Context> attempt) throws StripeException {
        RefundOutcome found = lookUpRefund(attempt, Deadline.inTimeout());
        return Objects.requireNonNullElse(found, new RefundOutcome("unknown", null));
    }

    /** Hands a refund that Stripe does not have to a person. If it turns up after all, copyLedger corrects the row. */
    private void settleRefund(Attempt<Context> attempt, RefundOutcome result) {
        Context context = attempt.context();
        tables.lock(context.order());
        int changed = tables.sql("""
            UPDATE refund SET state = ?, stripe_code = ?, changed_at = now()
            WHERE payment_id = ? AND key = ? AND state = 'due'""",
            result.state(), result.stripeCode(), context.payment(), context.key()).update();
        if (changed > 0) {
            ledger.announceRefund(context.payment(), context.key());
        }
    }
}
