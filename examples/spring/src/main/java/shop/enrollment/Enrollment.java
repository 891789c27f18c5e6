package shop.enrollment;

import idem.Idem;
import idem.Inbox;
import idem.InboxConsumer;
import idem.Message;
import jakarta.persistence.EntityManager;
import java.util.UUID;
import org.springframework.boot.autoconfigure.condition.ConditionalOnBooleanProperty;
import org.springframework.context.annotation.Bean;
import org.springframework.context.annotation.Profile;
import org.springframework.kafka.core.ConsumerFactory;
import org.springframework.stereotype.Component;
import tools.jackson.databind.JsonNode;
import tools.jackson.databind.json.JsonMapper;

/** One seat per learner and offering. */
@Component
@Profile("enrollment")
public class Enrollment {
    private static final String NAME = "enrollment";    // of the consumer group, and in the inbox
    private static final String[] SECRETS =
        {"payment_method_token", "card_number", "pan", "security_code", "cvc", "cvv"};

    private final EntityManager rows;
    private final JsonMapper json;
    private final Inbox inbox;

    Enrollment(Idem idem, EntityManager rows, JsonMapper json) {
        this.rows = rows;
        this.json = json;
        inbox = idem.inbox(NAME, this::giveSeat).mask(SECRETS);
    }

    /** Tests turn it off, and hand their events to the inbox. */
    @Bean
    @ConditionalOnBooleanProperty(name = "spring.kafka.listener.auto-startup", matchIfMissing = true)
    InboxConsumer enrollmentConsumer(ConsumerFactory<?, ?> kafka) {
        return InboxConsumer.of(inbox, kafka, "payments.payment-authorized").group(NAME);
    }

    public Inbox inbox() {
        return inbox;
    }

    /** If two instances give the same seat at once, a constraint fails one, whose next attempt sees that seat. */
    private void giveSeat(Message message) {
        JsonNode event = json.readTree(message.value());
        for (String secret : SECRETS) {
            if (event.findValue(secret) != null || message.header(secret) != null) {
                throw new IllegalArgumentException("the event carries a payment token or card data");
            }
        }
        UUID payment = UUID.fromString(event.required("payment_id").stringValue());
        String call = event.required("call_id").stringValue();
        String learner = event.required("principal_id").stringValue();
        String offering = event.required("offering_id").stringValue();
        boolean taken = !rows.createQuery("FROM Seat WHERE principalId = ?1 AND offeringId = ?2", Seat.class)
            .setParameter(1, learner).setParameter(2, offering).getResultList().isEmpty();
        // Asked after the seat, so that one which this very charge has just bought elsewhere can't cause a refund.
        if (!isKnown(call)) {
            rows.persist((taken ? new Refund() : new Seat()).by(payment, call, learner, offering));
        }
    }

    /** The retry of a payment that a failover has lost is the same charge, with another payment_id and event id. */
    private boolean isKnown(String call) {
        String query = "SELECT callId FROM Seat WHERE callId = ?1 UNION SELECT callId FROM Refund WHERE callId = ?1";
        return !rows.createQuery(query, String.class).setParameter(1, call).getResultList().isEmpty();
    }
}
