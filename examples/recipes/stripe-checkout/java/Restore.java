package shop.checkout;

import com.stripe.exception.StripeException;
import com.stripe.model.PaymentIntent;
import com.stripe.param.PaymentIntentListParams;
import idem.Attempt;
import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.Set;
import java.util.UUID;
import org.springframework.boot.ApplicationArguments;
import org.springframework.boot.ApplicationRunner;
import org.springframework.context.annotation.Profile;
import org.springframework.stereotype.Component;
import org.springframework.util.StringUtils;
import shop.checkout.Outcomes.Failure;
import shop.checkout.Outcomes.Outcome;
import shop.checkout.Outcomes.Payment;
import shop.checkout.Tables.Order;

/** Brings a restored database up to date with Stripe, during the pause in which repeated events can be found. */
@Component("checkout.restore")
@Profile("restore")
class Restore implements ApplicationRunner {
    record Known(UUID paymentId, String intent) { }

    private static final Set<String> CHARGED = Set.of("succeeded", "processing");

    private final Tables tables;
    private final StripeApi stripe;
    private final Outcomes outcomes;
    private final Payments payments;
    private final Refunds refunds;
    private final Events events;

    Restore(Tables tables, StripeApi stripe, Outcomes outcomes, Payments payments, Refunds refunds, Events events) {
        this.tables = tables;
        this.stripe = stripe;
        this.outcomes = outcomes;
        this.payments = payments;
        this.refunds = refunds;
        this.events = events;
    }

    /** After an exception, Spring Boot closes the application, which then has a failing exit status. */
    @Override
    public void run(ApplicationArguments arguments) throws StripeException {
        List<String> operations = arguments.getNonOptionArgs();
        if (operations.size() != 1) {
            throw new IllegalArgumentException("name one operation: payment, renewal, refund or lost-payments");
        }
        reconcileAfterRestore(operations.getFirst());
        System.exit(0);     // or another thread of the application could keep lost-calls waiting
    }

    /** idem's script lost-calls names an operation of the open calls. Once that is idle, name "lost-payments". */
    void reconcileAfterRestore(String operation) throws StripeException {
        switch (operation) {
            case "payment" -> payments.pay().reconcile(this::askAfterRestore);
            case "renewal" -> payments.renewal().reconcile(this::askAfterRestore);
            case "refund" -> refunds.refund().reconcile(attempt -> refunds.lookUpRefund(attempt, Deadline.inTimeout()));
            case "lost-payments" -> findLostPayments();
            default -> throw new IllegalArgumentException(
                operation + " is not an operation of the checkout, so reconcile it yourself");
        }
    }

    /** A backup can be older than the row's intent, so here a row without one may have been charged. */
    private Outcome askAfterRestore(Attempt<Payments.Context> attempt) throws StripeException {
        Payment payment = outcomes.paymentOf(attempt.resourceId());
        String intentId = payment.intent();
        if (intentId == null) {
            intentId = payments.findIntent(attempt, payment, Deadline.inTimeout())
                .map(found -> outcomes.adoptIntent(attempt.resourceId(), found)).orElse(null);
        }
        if (payment.offSession() && !(StringUtils.hasLength(intentId) && isDecided(intentId))) {
            return null;        // the renewal goes on after the resume
        }
        return payments.ask(attempt);
    }

    private boolean isDecided(String intentId) throws StripeException {
        PaymentIntent intent = stripe.v1().paymentIntents().retrieve(intentId, Deadline.inTimeout().options());
        return Outcomes.CANNOT_CANCEL.contains(intent.getStatus());
    }

    /** A payment that began after the backup has no row, so its order could be paid again. */
    private void findLostPayments() throws StripeException {
        var withoutOrder = new ArrayList<String>();
        for (PaymentIntent intent : intentsSince(events.lastRead())) {
            Map<String, String> metadata = intent.getMetadata();
            if (!payments.namespace().equals(metadata.get("namespace"))) {
                continue;
            }
            List<Known> known = tables.query(Known.class,
                "SELECT payment_id, intent FROM payment WHERE call_key = ?", metadata.get("call_key"));
            if (known.isEmpty()) {
                String status = outcomes.cancelIntent(intent, Deadline.inTimeout());
                if (CHARGED.contains(status) && !putBack(intent, UUID.fromString(metadata.get("order")), status)) {
                    withoutOrder.add(intent.getId() + " of order " + metadata.get("order"));
                }
            } else if (known.getFirst().intent() == null && CHARGED.contains(intent.getStatus())) {
                // This is a renewal that was placed again just now.
                outcomes.adoptIntent(known.getFirst().paymentId(), intent);
                outcomes.close(known.getFirst().paymentId(), new Failure("no_answer"));
            }
        }
        if (!withoutOrder.isEmpty()) {
            throw new IllegalStateException(
                "put back the orders of these charges, and run this again: " + String.join(", ", withoutOrder));
        }
        for (UUID paymentId : outcomes.openPayments("state IN ('requires_action', 'processing')")) {
            outcomes.close(paymentId, new Failure("abandoned"));
        }
        events.readEvents();
    }

    private List<PaymentIntent> intentsSince(long seconds) throws StripeException {
        var params = PaymentIntentListParams.builder().setLimit(StripeApi.PAGE_SIZE)
            .setCreated(PaymentIntentListParams.Created.builder().setGte(seconds).build());
        return StripeApi.all(Deadline.inTimeout(),
            (last, options) -> stripe.v1().paymentIntents().list(params.setStartingAfter(last).build(), options));
    }

    /** Returns false if the order is lost too. */
    private boolean putBack(PaymentIntent intent, UUID order, String status) throws StripeException {
        // The original had declined its open payment, or there would be no other.
        for (UUID paymentId : outcomes.openPayments("order_id = ?", order)) {
            outcomes.close(paymentId, new Failure("replaced"));
        }
        return tables.transactionFor(() -> {
            Optional<Order> locked = tables.lock(order);
            if (locked.isEmpty()) {
                return false;
            }
            if (locked.get().amount() != intent.getAmount()
                    || !locked.get().currency().equalsIgnoreCase(intent.getCurrency())) {
                tables.sql("UPDATE orders SET amount = ?, currency = ? WHERE order_id = ?",
                    intent.getAmount(), intent.getCurrency(), order).update();
            }
            UUID paymentId = tables.sql("""
                INSERT INTO payment (payment_id, state, order_id, amount, currency,
                    call_key, intent, stripe_customer, payment_method, created_at)
                SELECT gen_random_uuid(), 'UNKNOWN', order_id, amount, currency, ?, ?, ?, ?, to_timestamp(?)
                FROM orders WHERE order_id = ? RETURNING payment_id""",
                intent.getMetadata().get("call_key"), intent.getId(), intent.getCustomer(), intent.getPaymentMethod(),
                intent.getCreated(), order).query(UUID.class).single();
            outcomes.record(paymentId, new Outcome(status));
            return true;
        });
    }
}
