package shop.checkout;

import static shop.checkout.StripeApi.PAGE_SIZE;

import com.stripe.exception.StripeException;
import com.stripe.model.Dispute;
import com.stripe.model.Refund;
import com.stripe.param.DisputeListParams;
import com.stripe.param.RefundListParams;
import idem.Event;
import idem.Idem;
import java.time.OffsetDateTime;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.UUID;
import org.springframework.stereotype.Component;
import org.springframework.util.StringUtils;

/** What has gone back to the customer is never worked out from answers or events, but copied from Stripe. */
@Component("checkout.ledger")
class Ledger {
    record Copy(UUID orderId, UUID paymentId, OffsetDateTime began) { }

    record Known(String stripeId, String key) { }

    private static final Set<String> HARMLESS_DISPUTE =
        Set.of("won", "warning_needs_response", "warning_under_review", "warning_closed");

    private final Idem idem;
    private final Tables tables;
    private final StripeApi stripe;

    Ledger(Idem idem, Tables tables, StripeApi stripe) {
        this.idem = idem;
        this.tables = tables;
        this.stripe = stripe;
    }

    /** The one place that stores Stripe's refunds and disputes. Of two copies, the one that began later stands. */
    void copyLedger(String intentId, Deadline deadline) throws StripeException {
        String charges = "SELECT order_id, payment_id, now() AS began FROM refundable WHERE intent = ?";
        for (Copy copy : tables.query(Copy.class, charges, intentId)) {
            List<Refund> refunds = refundsOf(intentId, deadline);
            List<Dispute> disputes = disputesOf(intentId, deadline);
            tables.transaction(() -> {
                tables.lock(copy.orderId());
                int changed = tables.sql("UPDATE payment SET copied_at = ? WHERE payment_id = ? AND copied_at < ?",
                    copy.began(), copy.paymentId(), copy.began()).update();
                if (changed > 0) {
                    storeRefunds(copy.paymentId(), refunds);
                    storeTotals(copy.paymentId(), refunds, disputes);
                }
            });
        }
    }

    private List<Refund> refundsOf(String intentId, Deadline deadline) throws StripeException {
        var params = RefundListParams.builder().setPaymentIntent(intentId).setLimit(PAGE_SIZE);
        return StripeApi.all(deadline,
            (last, options) -> stripe.v1().refunds().list(params.setStartingAfter(last).build(), options));
    }

    private List<Dispute> disputesOf(String intentId, Deadline deadline) throws StripeException {
        var params = DisputeListParams.builder().setPaymentIntent(intentId).setLimit(PAGE_SIZE);
        return StripeApi.all(deadline,
            (last, options) -> stripe.v1().disputes().list(params.setStartingAfter(last).build(), options));
    }

    private void storeRefunds(UUID paymentId, List<Refund> refunds) {
        var keyOf = new HashMap<String, String>();
        tables.sql("SELECT stripe_id, key FROM refund WHERE payment_id = ? AND stripe_id IS NOT NULL", paymentId)
            .query(Known.class).list().forEach(known -> keyOf.put(known.stripeId(), known.key()));
        for (Refund each : refunds.reversed()) {    // the oldest first
            // A refund keeps the key that it first got, since staff can edit its metadata.
            String named = each.getMetadata() == null ? null : each.getMetadata().get("refund_key");
            boolean isFree = StringUtils.hasLength(named) && !keyOf.containsValue(named);
            storeRefund(paymentId, keyOf.computeIfAbsent(each.getId(), id -> isFree ? named : id), each);
        }
    }

    private void storeRefund(UUID paymentId, String key, Refund refund) {
        String state = hasFailed(refund) ? "failed" : "made";       // a pending one counts as made
        // If a person has closed the row without paying, a new state opens it again.
        int changed = tables.sql("""
            INSERT INTO refund AS known (payment_id, key, amount, state, stripe_id, stripe_code, created_at)
            VALUES (?, ?, ?, ?, ?, ?, to_timestamp(?)) ON CONFLICT (payment_id, key) DO UPDATE
            SET amount = excluded.amount, state = excluded.state, stripe_id = excluded.stripe_id,
                stripe_code = excluded.stripe_code, created_at = excluded.created_at, changed_at = now(),
                paid_otherwise = nullif(known.paid_otherwise, 0)
            WHERE known.state <> excluded.state OR known.stripe_id IS NULL""",
            paymentId, key, refund.getAmount(), state, refund.getId(), refund.getFailureReason(), refund.getCreated())
            .update();
        if (changed > 0) {
            announceRefund(paymentId, key);
        }
    }

    /** Its event has neither the type nor the state of a payment's outcome, so no consumer fulfils the order again. */
    private void storeTotals(UUID paymentId, List<Refund> refunds, List<Dispute> disputes) {
        long refunded = refunds.stream().filter(each -> !hasFailed(each)).mapToLong(Refund::getAmount).sum();
        long disputed = disputes.stream().filter(Ledger::holdsMoney).mapToLong(Dispute::getAmount).sum();
        var change = tables.sql("""
            UPDATE payment SET state = CASE amount WHEN ? THEN 'refunded' ELSE 'succeeded' END,
                refunded = ?, disputed = ?
            WHERE payment_id = ? AND (refunded, disputed) <> (?, ?)
            RETURNING order_id AS order, amount, currency, refunded, disputed""",
            refunded, refunded, disputed, paymentId, refunded, disputed);
        for (Map<String, Object> changed : change.query().listOfRows()) {
            idem.emit(Event.of("payments", paymentId, "payment-adjusted", changed).aggregateId(changed.get("order")));
        }
    }

    private static boolean hasFailed(Refund refund) {
        return "failed".equals(refund.getStatus()) || "canceled".equals(refund.getStatus());
    }

    private static boolean holdsMoney(Dispute dispute) {
        if ("prevented".equals(dispute.getStatus())) {      // it was either blocked, or resolved by paying the customer
            return !dispute.getBalanceTransactions().isEmpty();
        }
        return !HARMLESS_DISPUTE.contains(dispute.getStatus());
    }

    void announceRefund(UUID paymentId, String key) {
        Map<String, Object> changed = tables.sql("""
            SELECT order_id AS order, key, refund.amount, currency, refund.state, refund.stripe_code, paid_otherwise
            FROM refund JOIN payment USING (payment_id) WHERE payment_id = ? AND key = ?""", paymentId, key)
            .query().singleRow();
        idem.emit(Event.of("payments", paymentId, "refund-changed", changed).aggregateId(changed.get("order")));
    }
}
