package shop;

import com.stripe.StripeClient;
import com.stripe.exception.ApiConnectionException;
import com.stripe.exception.ApiException;
import com.stripe.exception.CardException;
import com.stripe.exception.InvalidRequestException;
import com.stripe.exception.StripeException;
import com.stripe.model.Event;
import com.stripe.model.PaymentIntent;
import com.stripe.model.Refund;
import com.stripe.net.RequestOptions;
import com.stripe.param.PaymentIntentConfirmParams;
import com.stripe.param.PaymentIntentCreateParams;
import com.stripe.param.PaymentIntentCreateParams.AutomaticPaymentMethods;
import com.stripe.param.PaymentIntentSearchParams;
import com.stripe.param.RefundCreateParams;
import com.stripe.param.RefundListParams;
import idem.Attempt;
import idem.Call;
import idem.Idem;
import idem.Request;
import idem.Response;
import java.time.Duration;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.Set;
import java.util.UUID;
import org.slf4j.Logger;
import org.slf4j.LoggerFactory;
import org.springframework.beans.factory.annotation.Value;
import org.springframework.jdbc.core.JdbcTemplate;
import org.springframework.stereotype.Component;
import org.springframework.transaction.support.TransactionTemplate;

/**
 * A checkout with Stripe: paying, 3-D Secure, the webhook, cancelling and the refund. Read README.md first.
 *
 * <p>A payment's row has the id of its intent before that is confirmed. So any doubt about a payment ends in the same
 * way: {@link #outcome} looks at the intent, and cancels it unless it is too late.
 *
 * <p>Your controllers check that an order or a payment is the customer's, and call this class outside any transaction.
 * Start Java with {@code -Dsun.net.http.retryPost=false}, or the {@code HttpURLConnection} under Stripe's SDK repeats
 * a request by itself after a lost answer.
 */
@Component
class Checkout {
    record Purchase(UUID order, long amount, String paymentMethod) { }

    record Charge(String intent) { }

    private static final Logger LOG = LoggerFactory.getLogger(Checkout.class);
    private static final String NAMESPACE = "payments/live";
    private static final Duration TIMEOUT = Duration.ofSeconds(10);
    private static final String IS_OPEN = "state IN ('PENDING', 'UNKNOWN', 'requires_action', 'processing')";
    private static final Set<String> CANNOT_CANCEL = Set.of("succeeded", "processing", "canceled");
    private static final String DECLINED = "declined";
    private static final String REFUNDED = "refunded";
    private static final String REFUND_FAILED = "refund_failed";

    final Call<Purchase, String> pay;
    final Call<Charge, String> refund;

    private final Idem idem;
    private final JdbcTemplate db;
    private final TransactionTemplate transactions;
    private final StripeClient stripe;
    private final String webhookSecret;

    Checkout(Idem idem, JdbcTemplate db, TransactionTemplate transactions, StripeClient stripe,
            @Value("${stripe.webhook.secret}") String webhookSecret) {
        this.idem = idem;
        this.db = db;
        this.transactions = transactions;
        this.stripe = stripe;
        this.webhookSecret = webhookSecret;
        pay = idem.call("payment", Purchase.class)
            .namespace(NAMESPACE).timeout(TIMEOUT).dedupWindow(Duration.ofMinutes(5))
            .prepare(this::prepare)
            .send(this::send)
            .respond((attempt, state) -> Response.json(
                DECLINED.equals(state) ? 402 : 201, Map.of("payment", attempt.resourceId(), "state", state)))
            .settle((attempt, state) -> record(attempt.resourceId(), state))
            .unknown(id -> db.update(
                "UPDATE payment SET state = 'UNKNOWN' WHERE payment_id = ? AND state = 'PENDING'", id))
            .build();
        refund = idem.call("refund", Charge.class)
            .namespace(NAMESPACE).timeout(TIMEOUT).dedupWindow(Duration.ofDays(7))
            .prepare(attempt -> db.update(
                "UPDATE payment SET refund_id = ? WHERE intent = ?", attempt.resourceId(), attempt.context().intent()))
            .send((attempt, left) -> sendRefund(attempt.context().intent(), Deadline.in(left)))
            .settle((attempt, state) -> recordRefund(attempt.resourceId(), state))
            // Stripe has refused the refund or given no answer for the whole window, so a person has to take over.
            .unknown(id -> recordRefund(id, "refund_unknown"))
            .build();
    }

    // What has become of a payment

    /** The first caller wins. Returns the payment's intent, or "" if it will never have one. */
    private String keepIntent(UUID paymentId, String intentId) {
        return transactions.execute(status -> {
            // If a crash or a failover lost this commit, the payment would be declined although it was charged.
            db.execute("""
                SELECT set_config('synchronous_commit', 'on', true)
                WHERE current_setting('synchronous_commit') IN ('off', 'local')""");
            return db.queryForObject(
                "UPDATE payment SET intent = coalesce(intent, ?) WHERE payment_id = ? RETURNING intent",
                String.class, intentId, paymentId);
        });
    }

    /** Stops the payment unless it is too late, and returns its state. After "declined", nothing can charge it. */
    private String outcome(UUID paymentId, Deadline deadline) throws StripeException {
        String intentId = keepIntent(paymentId, "");    // this bars a send that is still creating its intent
        if (intentId.isEmpty()) {
            return DECLINED;
        }
        String status = stripe.v1().paymentIntents().retrieve(intentId, deadline.options()).getStatus();
        // Even an intent that has failed is cancelled, since a browser that has its secret could confirm it again.
        if (!CANNOT_CANCEL.contains(status)) {
            status = cancelIntent(intentId, deadline);
        }
        return "canceled".equals(status) ? DECLINED : status;
    }

    /** Returns its status. It may have succeeded meanwhile, or the webhook of a decline may have cancelled it first. */
    private String cancelIntent(String intentId, Deadline deadline) throws StripeException {
        var intents = stripe.v1().paymentIntents();
        try {
            return intents.cancel(intentId, deadline.options()).getStatus();
        } catch (InvalidRequestException error) {
            String status = intents.retrieve(intentId, deadline.options()).getStatus();
            if (!CANNOT_CANCEL.contains(status)) {
                throw error;
            }
            return status;
        }
    }

    /** The one place that stores an outcome. A late or repeated one changes nothing. */
    private void record(UUID paymentId, String state) {
        // This takes turns with cancelOrder, or each could miss the other's commit and neither would refund. Under
        // REPEATABLE READ, SELECT FOR UPDATE would not do.
        UUID order = db.queryForObject("""
            UPDATE orders SET state = state WHERE order_id = (SELECT order_id FROM payment WHERE payment_id = ?)
            RETURNING order_id""", UUID.class, paymentId);
        int changed = db.update("UPDATE payment SET state = ? WHERE payment_id = ? AND state <> ? AND " + IS_OPEN,
            state, paymentId, state);
        if (changed > 0) {
            announce(paymentId, order, state);
            refundIfCancelled(order);
        }
    }

    private void announce(UUID paymentId, UUID order, String state) {
        idem.emit("payments", paymentId, "payment-changed", Map.of("order", order, "state", state));
    }

    private List<UUID> openPayments(String condition, Object... values) {
        return db.queryForList(
            "SELECT payment_id FROM payment WHERE " + IS_OPEN + " AND " + condition, UUID.class, values);
    }

    private void close(UUID paymentId) throws StripeException {
        String state = outcome(paymentId, Deadline.in(TIMEOUT));
        transactions.executeWithoutResult(status -> record(paymentId, state));
    }

    /** A payment that can't be closed now is left to the webhook, to a worker or to closeAbandoned. */
    private void tryToClose(List<UUID> payments) {
        for (UUID paymentId : payments) {
            try {
                close(paymentId);
            } catch (StripeException error) {
                LOG.warn("payment {} stays open: {}", paymentId, describe(error));
            }
        }
    }

    // Pay

    /** Pays for an order. The order and the body, which names the payment method, identify a retry. */
    Response checkout(long customer, String key, byte[] body, Purchase purchase) {
        Request request = Request.of(customer, key, body).path("/orders/" + purchase.order() + "/payments");
        try {
            return pay.run(request, purchase);
        } catch (NotPayable refusal) {
            // Only an unused key gets here, as after a reload. It takes the place of the order's open payment.
            tryToClose(openPayments("order_id = ?", purchase.order()));
        }
        try {
            return pay.run(request, purchase);
        } catch (NotPayable refusal) {
            return Response.json(409, Map.of("code", refusal.getMessage()));
        }
    }

    private void prepare(Attempt<Purchase> attempt) {
        UUID order = attempt.context().order();
        if (db.queryForList("SELECT 1 FROM orders WHERE order_id = ? AND state = 'placed'", order).isEmpty()) {
            throw new NotPayable("order_not_open");
        }
        int inserted = db.update("""
            INSERT INTO payment (payment_id, call_key, state, order_id) VALUES (?, ?, 'PENDING', ?)
            ON CONFLICT DO NOTHING""", attempt.resourceId(), attempt.callKey(), order);
        if (inserted == 0) {
            throw new NotPayable("order_has_payment");
        }
    }

    private String send(Attempt<Purchase> attempt, Duration left) throws StripeException {
        var deadline = Deadline.in(left);
        var intents = stripe.v1().paymentIntents();
        try {
            String intentId = intents.create(newIntent(attempt), deadline.options(attempt.callKey())).getId();
            if (keepIntent(attempt.resourceId(), intentId).equals(intentId)) {
                var card = PaymentIntentConfirmParams.builder()
                    .setPaymentMethod(attempt.context().paymentMethod()).setUseStripeSdk(true).build();
                String status = intents.confirm(intentId, card, deadline.options(attempt.callKey() + "-confirm"))
                    .getStatus();
                if (Set.of("succeeded", "processing", "requires_action").contains(status)) {
                    return status;
                }
            }
        } catch (CardException | InvalidRequestException | ApiException error) {
            // A repeat would usually get the same error, yet it is no outcome, since this attempt or an earlier one
            // may have charged. After any other error, such as a 429 or a timeout, idem repeats the call.
            LOG.warn("payment {}: {}", attempt.resourceId(), describe(error));
        }
        return outcome(attempt.resourceId(), deadline);
    }

    private static PaymentIntentCreateParams newIntent(Attempt<Purchase> attempt) {
        return PaymentIntentCreateParams.builder()
            .setAmount(attempt.context().amount())
            .setCurrency("eur")
            .setAutomaticPaymentMethods(AutomaticPaymentMethods.builder()
                .setEnabled(true).setAllowRedirects(AutomaticPaymentMethods.AllowRedirects.NEVER).build())
            .putMetadata("call_key", attempt.callKey())
            .putMetadata("order", attempt.context().order().toString())
            .build();
    }

    String ask(Attempt<Purchase> attempt) throws StripeException {
        return outcome(attempt.resourceId(), Deadline.in(TIMEOUT));
    }

    /** A backup can be older than the row's intent, so here a row without one may have been charged. */
    String askAfterRestore(Attempt<Purchase> attempt) throws StripeException {
        var search = PaymentIntentSearchParams.builder()
            .setQuery("metadata['call_key']:'" + attempt.callKey() + "'").build();
        List<PaymentIntent> found = stripe.v1().paymentIntents().search(search, Deadline.in(TIMEOUT).options())
            .getData();
        String isRecent = "payment_id = ? AND intent IS NULL AND created_at > now() - interval '70 minutes'";
        if (!found.isEmpty()) {
            keepIntent(attempt.resourceId(), found.getFirst().getId());
        } else if (!openPayments(isRecent, attempt.resourceId()).isEmpty()) {
            throw new IllegalStateException(
                "Stripe's search can lag by an hour, so ask again when the payment is 70 minutes old");
        }
        return ask(attempt);
    }

    /** What Stripe.js needs for 3-D Secure, unless that is over. It is fetched, since it must not be stored. */
    Optional<String> clientSecret(UUID paymentId) throws StripeException {
        List<String> intents = db.queryForList(
            "SELECT intent FROM payment WHERE payment_id = ? AND state = 'requires_action'", String.class, paymentId);
        if (intents.isEmpty()) {
            return Optional.empty();
        }
        return Optional.of(
            stripe.v1().paymentIntents().retrieve(intents.getFirst(), Deadline.in(TIMEOUT).options())
                .getClientSecret());
    }

    /** Takes a webhook. Events come late, twice and in any order, so each only prompts a look at Stripe. */
    void receive(String body, String signature) throws StripeException {
        Event event = stripe.constructEvent(body, signature, webhookSecret);
        // Its getObject() would be empty if the endpoint has another API version than the SDK. Ids are the same in all.
        var data = event.getDataObjectDeserializer();
        switch (event.getType()) {
            case "payment_intent.succeeded", "payment_intent.payment_failed", "payment_intent.canceled" -> {
                for (UUID paymentId : openPayments("intent = ?", ((PaymentIntent) data.deserializeUnsafe()).getId())) {
                    close(paymentId);
                }
            }
            case "refund.failed" -> checkRefund(((Refund) data.deserializeUnsafe()).getPaymentIntent());
            default -> LOG.debug("ignored a webhook of type {}", event.getType());
        }
    }

    /** For lost webhooks, and for customers who have left during 3-D Secure. */
    void closeAbandoned() {
        tryToClose(openPayments("created_at < now() - interval '1 hour'"));
    }

    // Cancel and refund

    /** Cancels the order, also while its payment is open. If that is charged, now or later, it gets refunded. */
    void cancelOrder(UUID order) {
        transactions.executeWithoutResult(status -> {
            if (db.update("UPDATE orders SET state = 'cancelled' WHERE order_id = ? AND state = 'placed'", order) > 0) {
                idem.emit("shop.orders", order, "order-cancelled", Map.of("order", order));
            }
            refundIfCancelled(order);
        });
        tryToClose(openPayments("order_id = ?", order));    // only to spare a charge and its refund
    }

    private void refundIfCancelled(UUID order) {
        List<String> charged = db.queryForList("""
            SELECT intent FROM payment JOIN orders USING (order_id)
            WHERE order_id = ? AND orders.state = 'cancelled' AND payment.state = 'succeeded'""", String.class, order);
        for (String intentId : charged) {
            refund.schedule("system:refund", intentId, new Charge(intentId));
        }
    }

    /** It has no key of its own, under which Stripe would replay an error. A charge is never refunded twice anyway. */
    private String sendRefund(String intentId, Deadline deadline) throws StripeException {
        if (hasFailedRefund(intentId, deadline)) {      // the answer to an earlier attempt may have been lost
            return REFUND_FAILED;
        }
        try {
            var whole = RefundCreateParams.builder().setPaymentIntent(intentId).build();
            Refund made = stripe.v1().refunds().create(whole, deadline.options());
            return isFailed(made) ? REFUND_FAILED : REFUNDED;       // a pending one counts as made
        } catch (StripeException error) {
            if ("charge_already_refunded".equals(error.getCode())) {
                return REFUNDED;
            }
            LOG.warn("refund of {}: {}", intentId, describe(error));
            throw error;
        }
    }

    private static boolean isFailed(Refund made) {
        return "failed".equals(made.getStatus()) || "canceled".equals(made.getStatus());
    }

    /** Only the newest refund counts, since somebody may have made another by hand. */
    private boolean hasFailedRefund(String intentId, Deadline deadline) throws StripeException {
        var newest = RefundListParams.builder().setPaymentIntent(intentId).setLimit(1L).build();
        return stripe.v1().refunds().list(newest, deadline.options()).getData().stream().anyMatch(Checkout::isFailed);
    }

    private void checkRefund(String intentId) throws StripeException {
        List<UUID> refunds = db.queryForList(
            "SELECT refund_id FROM payment WHERE intent = ? AND refund_id IS NOT NULL", UUID.class, intentId);
        if (!refunds.isEmpty() && hasFailedRefund(intentId, Deadline.in(TIMEOUT))) {
            transactions.executeWithoutResult(status -> recordRefund(refunds.getFirst(), REFUND_FAILED));
        }
    }

    /** A failure is final, since its webhook can overtake the answer that the refund was made. */
    private void recordRefund(UUID refundId, String state) {
        var changed = db.queryForList("""
            UPDATE payment SET state = ? WHERE refund_id = ? AND state <> 'refund_failed'
            RETURNING payment_id, order_id""", state, refundId);
        for (Map<String, Object> row : changed) {
            announce((UUID) row.get("payment_id"), (UUID) row.get("order_id"), state);
        }
    }

    /** It leaves out the message, which can quote a customer's data. Stripe's Dashboard has it under the request. */
    private static String describe(StripeException error) {
        return "%s, code %s, request %s"
            .formatted(error.getClass().getSimpleName(), error.getCode(), error.getRequestId());
    }

    /** The time that several requests share. Each gets what is left of it, and never retries by itself. */
    private record Deadline(long nanoTime) {
        static Deadline in(Duration time) {
            return new Deadline(System.nanoTime() + time.toNanos());
        }

        RequestOptions options() throws ApiConnectionException {
            return options(null);
        }

        RequestOptions options(String idempotencyKey) throws ApiConnectionException {
            int quarter = (int) Duration.ofNanos(nanoTime - System.nanoTime()).toMillis() / 4;
            if (quarter <= 0) {     // 0 would mean no limit
                throw new ApiConnectionException("no time is left for another request");
            }
            return RequestOptions.builder().setIdempotencyKey(idempotencyKey).setMaxNetworkRetries(0)
                .setConnectTimeout(quarter).setReadTimeout(3 * quarter).build();
        }
    }

    /** The order can't get a new payment. The message is the code for the client. */
    private static final class NotPayable extends RuntimeException {
        private static final long serialVersionUID = 1;

        NotPayable(String code) {
            super(code);
        }
    }
}
