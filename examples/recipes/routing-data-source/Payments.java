package shop.tenants;

import idem.Attempt;
import idem.Call;
import idem.Idem;
import idem.Response;
import java.time.Duration;
import java.util.Map;
import java.util.UUID;
import org.slf4j.LoggerFactory;
import org.springframework.beans.factory.annotation.Value;
import org.springframework.jdbc.core.JdbcTemplate;
import org.springframework.stereotype.Component;

/**
 * A call for each tenant, for payments such as a top-up, where each key is a payment of its own. Each call has its own
 * operation name, so that tenants can share a database.
 */
@Component
class Payments {
    record Charge(long cents) { }

    private final Idem idem;
    private final JdbcTemplate db;
    private final Bank bank;
    private final String namespace;

    Payments(Idem idem, JdbcTemplate db, Bank bank, @Value("${idem.namespace}") String namespace) {
        this.idem = idem;
        this.db = db;
        this.bank = bank;
        this.namespace = namespace;
    }

    Call<Charge, String> callOf(String tenant) {
        return idem.call("payment:" + tenant, Charge.class)
            .namespace(namespace).timeout(Duration.ofSeconds(30)).dedupWindow(Duration.ofHours(1))
            .prepare(attempt -> db.update("INSERT INTO payments VALUES (?, 'PENDING')", attempt.resourceId()))
            .send((attempt, left) -> bank.charge(attempt.callKey(), attempt.context().cents(), left))
            .respond((attempt, state) -> Response.json(state.equals("PAID") ? 201 : 402, Map.of("state", state)))
            .settle((attempt, state) -> setState(attempt.resourceId(), state))
            .unknown(id -> db.update(
                "UPDATE payments SET state = 'UNKNOWN' WHERE payment_id = ? AND state = 'PENDING'", id))
            .build();
    }

    String ask(Attempt<Charge> attempt) {
        return bank.find(attempt.callKey());
    }

    /** It only logs a missing row, because an exception would lose the provider's answer. */
    void setState(UUID id, String state) {
        if (db.update("UPDATE payments SET state = ? WHERE payment_id = ?", state, id) == 0) {
            LoggerFactory.getLogger(Payments.class).error("payment {} is {}, but its row was not found", id, state);
        }
    }
}
