package shop.enrollment;

import idem.Idempotent;
import jakarta.persistence.EntityManager;
import java.util.List;
import java.util.UUID;
import org.springframework.context.annotation.Profile;
import org.springframework.kafka.annotation.KafkaListener;
import org.springframework.messaging.MessageHeaders;
import org.springframework.messaging.handler.annotation.Payload;
import org.springframework.stereotype.Component;
import tools.jackson.databind.JsonNode;

/** One seat per learner and offering. */
@Component
@Profile("enrollment")
class Enrollment {
    private static final String AUTHORIZED = "payments.payment-authorized";     // both the topic and the type
    private static final List<String> SECRETS =
        List.of("payment_method_token", "card_number", "pan", "security_code", "cvc", "cvv");

    private final EntityManager rows;

    Enrollment(EntityManager rows) {
        this.rows = rows;
    }

    /** If two instances give the same seat at once, a constraint fails one, whose next attempt sees that seat. */
    @Idempotent(value = "enrollment", types = AUTHORIZED,
        mask = {"payment_method_token", "card_number", "pan", "security_code", "cvc", "cvv"})
    @KafkaListener(topics = AUTHORIZED)
    void giveSeat(@Payload JsonNode event, MessageHeaders headers) {
        if (SECRETS.stream().anyMatch(secret -> event.findValue(secret) != null || headers.containsKey(secret))) {
            throw new IllegalArgumentException("the event carries a payment token or card data");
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
