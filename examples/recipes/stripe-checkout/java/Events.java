package shop.checkout;

import static java.nio.charset.StandardCharsets.UTF_8;

import com.stripe.exception.StripeException;
import com.stripe.model.Event;
import com.stripe.model.StripeError;
import com.stripe.net.Webhook;
import com.stripe.param.EventListParams;
import java.time.OffsetDateTime;
import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.UUID;
import org.slf4j.Logger;
import org.slf4j.LoggerFactory;
import org.springframework.beans.factory.annotation.Value;
import org.springframework.boot.json.JsonParser;
import org.springframework.boot.json.JsonParserFactory;
import org.springframework.stereotype.Component;
import shop.checkout.Outcomes.Failure;

/** Stripe's events come late, twice, in any order or not at all. So each only prompts a look at Stripe. */
@Component("checkout.events")
class Events {
    /** An object of an event. The SDK's classes fit only one version of Stripe's API, and an event may have another. */
    private record Json(Map<?, ?> fields) {
        private static final JsonParser PARSER = JsonParserFactory.getJsonParser();

        static Json parse(String text) {
            return new Json(PARSER.parseMap(text));
        }

        /** One that is missing or null is empty. */
        Json object(String name) {
            return new Json(fields.get(name) instanceof Map<?, ?> object ? object : Map.of());
        }

        String text(String name) {
            return (String) fields.get(name);
        }
    }

    private static final Logger LOG = LoggerFactory.getLogger(Events.class);
    private static final List<String> PAYMENT_EVENTS =
        List.of("payment_intent.succeeded", "payment_intent.payment_failed", "payment_intent.canceled");
    private static final List<String> LEDGER_EVENTS = List.of(
        "refund.created",
        "refund.updated",
        "refund.failed",
        "charge.dispute.created",
        "charge.dispute.updated",
        "charge.dispute.closed",
        "charge.dispute.funds_withdrawn",
        "charge.dispute.funds_reinstated");

    private final Tables tables;
    private final StripeApi stripe;
    private final Ledger ledger;
    private final Outcomes outcomes;
    private final String webhookSecret;

    Events(Tables tables, StripeApi stripe, Ledger ledger, Outcomes outcomes,
            @Value("${stripe.webhook.secret}") String webhookSecret) {
        this.tables = tables;
        this.stripe = stripe;
        this.ledger = ledger;
        this.outcomes = outcomes;
        this.webhookSecret = webhookSecret;
    }

    /** It reads only what is the same in each version of Stripe's API. */
    void receive(byte[] body, String signature) throws StripeException {
        String text = new String(body, UTF_8);
        Webhook.Signature.verifyHeader(
            text, Objects.requireNonNullElse(signature, ""), webhookSecret, Webhook.DEFAULT_TOLERANCE);
        Json event = Json.parse(text);
        if (!"event".equals(event.text("object"))) {
            throw new IllegalArgumentException("this is a thin event: subscribe the webhook to the snapshot events "
                + String.join(", ", PAYMENT_EVENTS) + ", " + String.join(", ", LEDGER_EVENTS));
        }
        Json subject = event.object("data").object("object");
        if (PAYMENT_EVENTS.contains(event.text("type"))) {
            followIntent(subject);
        } else if (LEDGER_EVENTS.contains(event.text("type"))) {
            followCharge(subject.text("payment_intent"));
        }
    }

    private void followIntent(Json intent) throws StripeException {
        for (UUID paymentId : outcomes.openPayments("intent = ?", intent.text("id"))) {
            outcomes.close(paymentId, failureOf(intent));
        }
        // The whole design assumes that this never happens, and the customer may have paid again.
        String isDeclined = "SELECT payment_id FROM payment WHERE call_key = ? AND state = 'declined'";
        if ("succeeded".equals(intent.text("status"))
                && !tables.query(UUID.class, isDeclined, intent.object("metadata").text("call_key")).isEmpty()) {
            throw new IllegalStateException(
                intent.text("id") + " has succeeded, but its payment is declined: refund it in the Dashboard");
        }
    }

    private static Failure failureOf(Json intent) {
        Json last = intent.object("last_payment_error");
        if (last.fields().isEmpty()) {
            return new Failure("cancelled_at_stripe");
        }
        var error = new StripeError();
        error.setType(last.text("type"));
        error.setCode(last.text("code"));
        error.setDeclineCode(last.text("decline_code"));
        return Outcomes.whyItFailed(error);
    }

    private void followCharge(String intentId) throws StripeException {
        if (intentId != null) {
            // The news of a refund can overtake its charge's.
            for (UUID paymentId : outcomes.openPayments("intent = ?", intentId)) {
                outcomes.close(paymentId, new Failure("cancelled_at_stripe"));
            }
            ledger.copyLedger(intentId, Deadline.inTimeout());
        }
    }

    /** The sweep, for customers who have left during 3-D Secure and for lost webhooks. */
    void closeAbandoned() throws StripeException {
        if (outcomes.isCopy()) {
            return;     // the recovery needs read_until as the backup has it
        }
        String isAbandoned = "created_at < now() - interval '1 hour' AND NOT (off_session AND state = 'PENDING')";
        outcomes.tryToClose(outcomes.openPayments(isAbandoned), "abandoned");       // a renewal waits for its worker
        readEvents();
    }

    /** In seconds since 1970. It goes back a little, since the clocks may differ, and an event may be listed late. */
    long lastRead() {
        return tables.query(OffsetDateTime.class, "SELECT read_until - interval '15 minutes' FROM stripe_events")
            .getFirst().toEpochSecond();
    }

    void readEvents() throws StripeException {
        OffsetDateTime now = tables.query(OffsetDateTime.class, "SELECT now()").getFirst();
        var params = EventListParams.builder().addAllType(LEDGER_EVENTS).setLimit(StripeApi.PAGE_SIZE)
            .setCreated(EventListParams.Created.builder().setGte(lastRead()).build());
        List<Event> events = StripeApi.all(Deadline.inTimeout(),
            (last, options) -> stripe.v1().events().list(params.setStartingAfter(last).build(), options));
        var errors = new ArrayList<StripeException>();
        for (String intentId : events.stream().map(Events::intentOf).distinct().toList()) {
            try {
                followCharge(intentId);
            } catch (StripeException error) {       // it must not hold up the other charges
                LOG.warn("the refunds and disputes of {} are not copied: {}", intentId, StripeApi.describe(error));
                errors.add(error);
            }
        }
        if (!errors.isEmpty()) {
            throw errors.getFirst();
        }
        tables.transaction(
            () -> tables.sql("UPDATE stripe_events SET read_until = ? WHERE read_until < ?", now, now).update());
    }

    private static String intentOf(Event event) {
        return Json.parse(event.getDataObjectDeserializer().getRawJson()).text("payment_intent");
    }
}
