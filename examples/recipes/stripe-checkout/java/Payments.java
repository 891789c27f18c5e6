package shop.checkout;

import static java.util.Objects.requireNonNullElse;
import static org.springframework.util.StringUtils.hasLength;
import static shop.checkout.Tables.requireId;

import com.stripe.exception.ApiException;
import com.stripe.exception.CardException;
import com.stripe.exception.InvalidRequestException;
import com.stripe.exception.StripeException;
import com.stripe.model.PaymentIntent;
import com.stripe.model.StripeError;
import com.stripe.net.RequestOptions;
import com.stripe.param.PaymentIntentConfirmParams;
import com.stripe.param.PaymentIntentCreateParams;
import com.stripe.param.PaymentIntentListParams;
import idem.Attempt;
import idem.Call;
import idem.Idem;
import idem.Request;
import idem.Response;
import java.time.Duration;
import java.time.LocalDate;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Locale;
import java.util.Map;
import java.util.Optional;
import java.util.Set;
import java.util.UUID;
import org.slf4j.Logger;
import org.slf4j.LoggerFactory;
import org.springframework.beans.factory.annotation.Value;
import org.springframework.stereotype.Component;
import shop.checkout.Checkout.Purchase;
import shop.checkout.Outcomes.Failure;
import shop.checkout.Outcomes.Outcome;
import shop.checkout.Outcomes.Payment;
import shop.checkout.Tables.Order;

/** Paying for an order: by a customer who waits for the answer, or by a worker that renews a subscription. */
@Component("checkout.payments")
class Payments {
    record Context(UUID order, long amount, String paymentMethod, String stripeCustomer, boolean offSession) { }

    private static final Logger LOG = LoggerFactory.getLogger(Payments.class);
    private static final Set<String> ACCEPTED = Set.of("succeeded", "processing", "requires_action");
    private static final Map<String, Integer> STATUS_OF_REASON = Map.of(
        "card", 402,        // only this one says anything about the card
        "replaced", 409,
        "order_cancelled", 409,
        "abandoned", 409,
        "cancelled_at_stripe", 409,
        "invalid_request", 424,
        "no_answer", 424);

    private final Tables tables;
    private final StripeApi stripe;
    private final Outcomes outcomes;
    private final String namespace;
    private final Call<Context, Outcome> pay;
    private final Call<Context, Outcome> renewal;

    Payments(Idem idem, Tables tables, StripeApi stripe, Outcomes outcomes,
            @Value("${idem.namespace}") String namespace) {
        this.tables = tables;
        this.stripe = stripe;
        this.outcomes = outcomes;
        this.namespace = namespace;
        pay = call(idem, "payment").dedupWindow(Duration.ofMinutes(5)).unknown(this::unknown).build();
        // A repeat is safe at any time, so the window only says when a renewal is given up.
        renewal = call(idem, "renewal").dedupWindow(Duration.ofDays(30)).build();
    }

    private Call.Builder<Context, Outcome> call(Idem idem, String operation) {
        return idem.call(operation, Context.class)
            .namespace(namespace).timeout(Settings.TIMEOUT)
            .prepare(this::prepare)
            .send(this::send)
            .respond(Payments::respond)
            .settle((attempt, result) -> outcomes.record(attempt.resourceId(), result));
    }

    String namespace() {
        return namespace;
    }

    Call<Context, Outcome> pay() {
        return pay;
    }

    Call<Context, Outcome> renewal() {
        return renewal;
    }

    private void prepare(Attempt<Context> attempt) {
        Context context = attempt.context();
        Order order = tables.lock(context.order()).filter(locked -> "placed".equals(locked.state()))
            .orElseThrow(() -> new NotPayable("order_not_open"));
        if (order.amount() != context.amount()) {
            throw new NotPayable("order_changed");
        }
        if (order.amount() <= 0) {
            throw new NotPayable("nothing_to_pay");
        }
        int inserted = tables.sql("""
            INSERT INTO payment (state, payment_id, call_key, order_id, amount, currency,
                stripe_customer, payment_method, off_session)
            VALUES ('PENDING', ?, ?, ?, ?, ?, ?, ?, ?) ON CONFLICT DO NOTHING""",
            attempt.resourceId(), attempt.callKey(), context.order(), order.amount(), order.currency(),
            context.stripeCustomer(), context.paymentMethod(), context.offSession()).update();
        if (inserted == 0) {
            throw new NotPayable("order_has_payment");
        }
    }

    /** A renewal has no key, under which Stripe would replay an error. Its one intent can only succeed once anyway. */
    private static RequestOptions options(Payment payment, String key, Deadline deadline) throws StripeException {
        return payment.offSession() ? deadline.options() : deadline.options(key);
    }

    /** The intent that the payment had before a restore or a failover lost it, if there is one. */
    Optional<PaymentIntent> findIntent(Attempt<Context> attempt, Payment payment, Deadline deadline)
            throws StripeException {
        var params = PaymentIntentListParams.builder().setLimit(StripeApi.PAGE_SIZE);
        if (payment.offSession()) {
            params.setCustomer(attempt.context().stripeCustomer());
        } else {        // it was created within the call's window, and the clocks may differ by ten minutes
            long created = payment.createdAt().toEpochSecond();
            params.setCreated(
                PaymentIntentListParams.Created.builder().setGte(created - 600).setLte(created + 900).build());
        }
        List<PaymentIntent> intents = StripeApi.all(deadline,
            (last, options) -> stripe.v1().paymentIntents().list(params.setStartingAfter(last).build(), options));
        List<PaymentIntent> own =
            intents.stream().filter(intent -> attempt.callKey().equals(intent.getMetadata().get("call_key"))).toList();
        // A renewal can have created several, but only one of them was ever confirmed or cancelled.
        return own.stream().filter(Payments::isUsed).findFirst().or(() -> own.stream().findFirst());
    }

    private static boolean isUsed(PaymentIntent intent) {
        return !"requires_payment_method".equals(intent.getStatus()) || intent.getLastPaymentError() != null;
    }

    private String createIntent(Attempt<Context> attempt, Payment payment, Deadline deadline) throws StripeException {
        // After a restore, the billing job places lost renewals again, and nobody would notice that they were paid.
        Optional<PaymentIntent> earlier =
            payment.offSession() ? findIntent(attempt, payment, deadline) : Optional.empty();
        if (earlier.isPresent()) {
            return outcomes.adoptIntent(attempt.resourceId(), earlier.get());
        }
        var params = PaymentIntentCreateParams.builder()
            .setAmount(payment.amount())
            .setCurrency(payment.currency().toLowerCase(Locale.ROOT))
            .addAllowedPaymentMethodType(PaymentIntentCreateParams.AllowedPaymentMethodType.CARD)
            .putMetadata("namespace", namespace)
            .putMetadata("call_key", attempt.callKey())
            .putMetadata("order", attempt.context().order().toString());
        if (hasLength(attempt.context().stripeCustomer())) {
            params.setCustomer(attempt.context().stripeCustomer());
            if (!payment.offSession()) {
                params.setSetupFutureUsage(PaymentIntentCreateParams.SetupFutureUsage.OFF_SESSION);
            }
        }
        return stripe.v1().paymentIntents().create(params.build(), options(payment, attempt.callKey(), deadline))
            .getId();
    }

    private String confirmIntent(Attempt<Context> attempt, Payment payment, String intentId, Deadline deadline)
            throws StripeException {
        var params = PaymentIntentConfirmParams.builder().setPaymentMethod(attempt.context().paymentMethod());
        if (payment.offSession()) {
            params.setOffSession(true);
        } else {
            params.setUseStripeSdk(true);
        }
        RequestOptions options = options(payment, attempt.callKey() + "-confirm", deadline);
        return stripe.v1().paymentIntents().confirm(intentId, params.build(), options).getStatus();
    }

    private Outcome send(Attempt<Context> attempt, Duration left) throws StripeException {
        UUID paymentId = attempt.resourceId();
        var deadline = Deadline.in(left);
        Payment payment = outcomes.paymentOf(paymentId);
        if (payment.reason() != null) {     // somebody has begun to stop it
            return outcomes.outcome(paymentId, deadline, new Failure(payment.reason()));
        }
        try {
            String intentId = outcomes.keepIntent(paymentId,
                hasLength(payment.intent()) ? payment.intent() : createIntent(attempt, payment, deadline));
            if (!intentId.isEmpty()) {
                String status = confirmIntent(attempt, payment, intentId, deadline);
                if (ACCEPTED.contains(status)) {
                    return new Outcome(status);
                }
            }
        } catch (CardException | InvalidRequestException | ApiException error) {
            LOG.warn("payment {}: {}", paymentId, StripeApi.describe(error));
            Failure failure = Outcomes.whyItFailed(requireNonNullElse(error.getStripeError(), new StripeError()));
            // idem repeats the call after these two, as after a 429 or a timeout. A 409 means that it is still running.
            if (error.getStatusCode() == 409 || (payment.offSession() && "no_answer".equals(failure.reason()))) {
                throw error;
            }
            // An error is no outcome, since this attempt or an earlier one may have charged.
            return outcomes.outcome(paymentId, deadline, failure);
        }
        return outcomes.outcome(paymentId, deadline, new Failure("cancelled_at_stripe"));
    }

    private static Response respond(Attempt<Context> attempt, Outcome result) {
        var body = new LinkedHashMap<String, Object>();     // unlike Map.of, it takes nulls
        body.put("payment", attempt.resourceId());
        body.put("state", result.state());
        body.put("reason", result.reason());
        body.put("stripe_code", result.stripeCode());
        return Response.json(result.reason() == null ? 201 : STATUS_OF_REASON.get(result.reason()), body);
    }

    private void unknown(UUID paymentId) {
        tables.sql("UPDATE payment SET state = 'UNKNOWN' WHERE payment_id = ? AND state = 'PENDING'", paymentId)
            .update();
    }

    Outcome ask(Attempt<Context> attempt) throws StripeException {
        return outcomes.outcome(attempt.resourceId(), Deadline.inTimeout(), new Failure("no_answer"));
    }

    Response checkout(long customer, String key, byte[] body, Purchase purchase) {
        UUID order = purchase.order();
        Request request = Request.of(customer, key, body).path("/orders/" + order + "/payments");
        var context = new Context(order, purchase.amount(), purchase.paymentMethod(), purchase.stripeCustomer(), false);
        try {
            return pay.run(request, context);
        } catch (NotPayable refusal) {
            // Only an unused key gets here, as after a reload. It takes the place of the order's open payment.
            if ("order_has_payment".equals(refusal.getMessage())) {
                outcomes.stopPayment(order);
            }
        }
        try {
            return pay.run(request, context);
        } catch (NotPayable refusal) {
            return Response.json(409, Map.of("code", refusal.getMessage()));
        }
    }

    Optional<String> clientSecret(UUID paymentId) throws StripeException {
        List<String> found = tables.query(String.class,
            "SELECT intent FROM payment WHERE payment_id = ? AND state = 'requires_action'", paymentId);
        if (found.isEmpty()) {
            return Optional.empty();
        }
        PaymentIntent intent = stripe.v1().paymentIntents().retrieve(found.getFirst(), Deadline.inTimeout().options());
        return Optional.ofNullable(intent.getClientSecret());
    }

    UUID renew(long customer, String subscription, LocalDate period, long amount, String currency,
            String stripeCustomer, String paymentMethod) {
        requireId(subscription, "subscription");
        return tables.transactionFor(() -> {
            // The id is the same for each run of the billing job, and after a restore.
            UUID order = tables.sql("SELECT md5(? || to_char(?::date, ':YYYY-MM-DD'))::uuid", subscription, period)
                .query(UUID.class).single();
            int inserted = tables.sql("""
                INSERT INTO orders (order_id, customer, amount, currency, subscription, period)
                VALUES (?, ?, ?, ?, ?, ?) ON CONFLICT (order_id) DO NOTHING""",
                order, customer, amount, currency, subscription, period).update();
            if (inserted > 0) {
                scheduleRenewal(order, "first", stripeCustomer, paymentMethod);
            } else if (tables.sql("SELECT 1 FROM orders WHERE order_id = ? AND customer = ?", order, customer)
                    .query().listOfRows().isEmpty()) {
                throw new IllegalArgumentException(
                    "the subscription is another customer's: pass the id of a subscription, not of a plan");
            }
            return order;
        });
    }

    void retryRenewal(UUID order, String key, String stripeCustomer, String paymentMethod) {
        requireId(key, "key");
        tables.transaction(() -> scheduleRenewal(order, "retry:" + key, stripeCustomer, paymentMethod));
    }

    private void scheduleRenewal(UUID order, String key, String stripeCustomer, String paymentMethod) {
        requireId(stripeCustomer, "stripe_customer");
        requireId(paymentMethod, "payment_method");
        Order locked = tables.lock(order).orElseThrow(() -> new NotPayable("order_not_open"));
        renewal.schedule("system:renewal", order + ":" + key,
            new Context(order, locked.amount(), paymentMethod, stripeCustomer, true));
    }
}
