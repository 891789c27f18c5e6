package shop.payments;

import idem.Attempt;
import jakarta.persistence.Entity;
import jakarta.persistence.EnumType;
import jakarta.persistence.Enumerated;
import jakarta.persistence.Id;
import java.util.UUID;

@Entity
public class Payment {
    public enum State { PENDING, AUTHORIZED, DECLINED, UNKNOWN }

    @Id
    private UUID paymentId;
    private String callId;
    private String principalId;
    private String offeringId;
    private long amountCents;
    private String currency;
    @Enumerated(EnumType.STRING)
    private State state = State.PENDING;
    private String acquirerRef;

    protected Payment() { }

    Payment(Attempt<Purchase> attempt) {
        paymentId = attempt.resourceId();
        callId = attempt.callId();
        principalId = attempt.principal();
        offeringId = attempt.context().offering();
        amountCents = attempt.context().cents();
        currency = attempt.context().currency();
    }

    void settle(Bank.Verdict verdict) {
        state = verdict.state();
        acquirerRef = verdict.reference();
    }

    void markUnknown() {
        if (state == State.PENDING) {
            state = State.UNKNOWN;
        }
    }
}
