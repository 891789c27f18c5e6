/* docs/other-languages.md with plain JDBC, without recovery.  Headers are JSON text: [["name", "value"], ...]. */

import java.sql.Connection;
import java.sql.PreparedStatement;
import java.sql.ResultSet;
import java.sql.SQLException;
import java.time.Duration;
import java.time.OffsetDateTime;
import java.util.Objects;
import java.util.UUID;
import java.util.concurrent.TimeoutException;
import javax.sql.DataSource;

class Payments {
    interface Bank {
        /** The charge's reference, or null if the bank declines; throws after anything else. */
        String charge(String key, String request, Duration timeout) throws Exception;
    }

    record Answer(int status, String headers, byte[] body) {}

    record Claim(boolean run, long attempt, UUID paymentId, String callKey, OffsetDateTime deadline, Answer answer) {}

    // dedup_window is also how late a first charge can be, so it is far shorter than the bank's memory of keys.
    // OFFSET 0 keeps the planner from computing the hash for each of its uses.
    private static final String CLAIM = """
        SELECT claim.*, coalesce(context ->> 'call_key', resource_id::text) AS call_key
        FROM (SELECT ? AS namespace, ? AS principal, ? AS key, idem_hash(?) AS hash OFFSET 0) AS request,
            idem_try_insert(principal, key, hash, 'payment', call_timeout => '10 s', dedup_window => '5 min',
                context => jsonb_build_object('call_key', idem_call_key(namespace, principal, key, hash)))
            AS claim""";
    private static final String PENDING = """
        INSERT INTO payment VALUES (?, 'PENDING') ON CONFLICT (payment_id) DO NOTHING""";
    private static final String UNKNOWN =
        "UPDATE payment SET state = 'UNKNOWN' WHERE payment_id = ? AND state = 'PENDING'";
    private static final String CONFIRM = "SELECT idem_confirm(?, ?, ?)";
    private static final String COMPLETE = "SELECT * FROM idem_complete(?, ?, ?, ?, ?::jsonb)";
    private static final String SETTLED = "UPDATE payment SET state = ?, bank_ref = ? WHERE payment_id = ?";
    private static final String EVENT = """
        SELECT outbox_emit('payments.payment-authorized', key => ?, event_type => 'payment-authorized',
            payload => ?::jsonb || jsonb_build_object('call_id', encode(sha256(convert_to(?, 'UTF8')), 'hex')))""";
    private static final String YIELD = "SELECT * FROM idem_yield(?, ?, ?, delay => '5 s')";

    private static final System.Logger LOG = System.getLogger("payments");

    private final String namespace = Objects.requireNonNull(System.getenv("IDEM_NAMESPACE"), "set IDEM_NAMESPACE");
    private final DataSource database;
    private final Bank bank;

    Payments(DataSource database, Bank bank) {
        this.database = database;
        this.bank = bank;
    }

    Answer pay(String principal, String key, String request) throws SQLException {
        Claim claim = inTransaction(db -> claim(db, principal, key, request));   // one
        if (!claim.run()) {
            return claim.answer();
        }
        String bankRef;
        try {
            inTransaction(db -> {                   // throws if a failover could lose the claim
                run(db, CONFIRM, principal, key, claim.attempt());
                return null;
            });
            Duration timeout = Duration.between(OffsetDateTime.now(), claim.deadline());
            if (timeout.toMillis() <= 0) {
                throw new TimeoutException("too late to call");
            }
            bankRef = bank.charge(claim.callKey(), request, timeout);
        } catch (Exception noAnswer) {              // of whatever class: it may have charged
            LOG.log(System.Logger.Level.ERROR, "no answer from the bank", noAnswer);
            // the bank remembers keys
            return inTransaction(db -> answer(db, YIELD, principal, key, claim.attempt()));
        }
        return inTransaction(db -> settle(db, principal, key, claim, bankRef));  // two
    }

    private Claim claim(Connection db, String principal, String key, String request)
            throws SQLException {
        Claim claim;
        boolean changed;
        try (PreparedStatement statement = prepare(db, CLAIM, namespace, principal, key, request);
                ResultSet row = statement.executeQuery()) {
            row.next();
            changed = row.getBoolean("changed");
            claim = new Claim(row.getBoolean("run"), row.getLong("attempt"),
                row.getObject("resource_id", UUID.class), row.getString("call_key"),
                row.getObject("call_deadline", OffsetDateTime.class), answer(row));
        }
        if (claim.run()) {
            run(db, PENDING, claim.paymentId());
        } else if (changed) {                                       // it has just become UNKNOWN
            run(db, UNKNOWN, claim.paymentId());
        }
        return claim;
    }

    private Answer settle(Connection db, String principal, String key, Claim claim,
            String bankRef) throws SQLException {
        boolean approved = bankRef != null;
        String state = approved ? "AUTHORIZED" : "DECLINED";
        String body = "{\"payment\": \"%s\", \"state\": \"%s\"}".formatted(claim.paymentId(), state);
        // First: it fails when another attempt owns the record by now.
        Answer answer = answer(db, COMPLETE, principal, key, claim.attempt(),
            approved ? 201 : 402, body);
        run(db, SETTLED, state, bankRef, claim.paymentId());
        if (approved) {
            run(db, EVENT, claim.paymentId().toString(), body, claim.callKey());
        }
        return answer;
    }

    private interface Work<T> {
        T in(Connection db) throws SQLException;
    }

    private <T> T inTransaction(Work<T> work) throws SQLException {
        try (Connection db = database.getConnection()) {
            db.setAutoCommit(false);
            try {
                T result = work.in(db);
                db.clearWarnings();
                db.commit();
                if (db.getWarnings() != null) {     // its wait for the standby was cancelled
                    throw new SQLException("a failover could lose this commit", "08007");
                }
                return result;
            } catch (SQLException | RuntimeException error) {
                db.rollback();
                throw error;
            }
        }
    }

    private static PreparedStatement prepare(Connection db, String sql, Object... values)
            throws SQLException {
        PreparedStatement statement = db.prepareStatement(sql);
        for (int i = 0; i < values.length; i++) {
            statement.setObject(i + 1, values[i]);
        }
        return statement;
    }

    private static void run(Connection db, String sql, Object... values) throws SQLException {
        try (PreparedStatement statement = prepare(db, sql, values)) {
            statement.execute();
        }
    }

    private static Answer answer(Connection db, String sql, Object... values) throws SQLException {
        try (PreparedStatement statement = prepare(db, sql, values);
                ResultSet row = statement.executeQuery()) {
            row.next();
            return answer(row);
        }
    }

    private static Answer answer(ResultSet row) throws SQLException {
        return new Answer(row.getInt("status"), row.getString("headers"), row.getBytes("body"));
    }
}
