package shop.enrollment;

import jakarta.persistence.Id;
import jakarta.persistence.MappedSuperclass;
import java.util.UUID;

/** What a payment has bought: a seat, or else a refund. */
@MappedSuperclass
public abstract class Paid {
    @Id
    private UUID paymentId;
    private String callId;
    private String principalId;
    private String offeringId;

    Paid by(UUID payment, String call, String learner, String offering) {
        paymentId = payment;
        callId = call;
        principalId = learner;
        offeringId = offering;
        return this;
    }
}
