package shop.payments;

import idem.Attempt;
import idem.Call;
import idem.Event;
import idem.Idem;
import idem.Response;
import jakarta.persistence.EntityManager;
import java.time.Duration;
import java.util.HashMap;
import java.util.Locale;
import java.util.Map;
import org.springframework.beans.factory.annotation.Value;
import org.springframework.context.SmartLifecycle;
import org.springframework.context.annotation.Bean;
import org.springframework.context.annotation.Profile;
import org.springframework.scheduling.annotation.Scheduled;
import org.springframework.stereotype.Service;

/** What a payment writes. Requests, recovery and the status query all go through one Call. */
@Service
@Profile("payments")
public class Payments {
    static final Duration TIMEOUT = Duration.ofSeconds(10);
    private static final int CALLS_AT_ONCE = 4;

    private final Idem idem;
    private final EntityManager rows;
    private final Bank bank;
    private final Call<Purchase, Bank.Verdict> call;

    Payments(Idem idem, EntityManager rows, Bank bank, @Value("${bank.dedup-window}") Duration dedupWindow) {
        this.idem = idem;
        this.rows = rows;
        this.bank = bank;
        call = idem.call("payment", Purchase.class).timeout(TIMEOUT).dedupWindow(dedupWindow)
            .prepare(attempt -> rows.persist(new Payment(attempt)))
            .send(bank::capture)
            .respond(Payments::respond)
            .settle(this::settle)
            .unknown(id -> rows.find(Payment.class, id).markUnknown())
            .build();
    }

    Response pay(String learner, String key, byte[] request, Purchase purchase) {
        return call.run(learner, key, request, purchase);
    }

    /** Finishes the payments whose client has not come back. */
    @Bean
    SmartLifecycle paymentWorker() {
        return call.work(CALLS_AT_ONCE);
    }

    /** If once a minute will do, give bank::status to work instead. */
    @Scheduled(fixedDelayString = "${bank.recover-every}")
    public void reconcile() {
        call.reconcile(bank::status);
    }

    private static Response respond(Attempt<Purchase> attempt, Bank.Verdict verdict) {
        Map<String, Object> body = new HashMap<>(describe(attempt));
        body.put("state", verdict.state());
        return Response.json(verdict.state() == Payment.State.AUTHORIZED ? 201 : 402, body);
    }

    private void settle(Attempt<Purchase> attempt, Bank.Verdict verdict) {
        rows.find(Payment.class, attempt.resourceId()).settle(verdict);
        String topic = "payments.payment-" + verdict.state().name().toLowerCase(Locale.ROOT);
        Map<String, Object> event = new HashMap<>(describe(attempt));
        event.put("call_id", attempt.callId());
        idem.emit(Event.of(topic, attempt.resourceId(), topic, event).onceKey(topic + ":" + attempt.resourceId()));
    }

    /** Leaves out the payment token. */
    private static Map<String, Object> describe(Attempt<Purchase> attempt) {
        Purchase purchase = attempt.context();
        return Map.of("payment_id", attempt.resourceId(), "principal_id", attempt.principal(),
            "offering_id", purchase.offering(), "amount_cents", purchase.cents(), "currency", purchase.currency());
    }
}
