package idem.internal.requests;

import idem.BadRequest;
import idem.Request;
import idem.Response;
import idem.internal.common.Fault;
import idem.internal.common.Responses;
import idem.internal.common.Storable;
import idem.internal.common.Values;
import idem.internal.transactions.Transaction;
import java.sql.ResultSet;
import java.sql.SQLException;
import java.time.Duration;
import java.util.ArrayList;
import java.util.Collections;
import java.util.List;
import java.util.Locale;
import java.util.UUID;
import org.springframework.dao.DataAccessException;

/** The result of idem_try_insert. It has a response if it does not run. */
public record Claim(String outcome, boolean run, boolean changed, Owner owner, Response response) {
    /** What only a claim for a call has. The context is JSON. */
    public record Terms(String namespace, Duration timeout, Duration dedupWindow, String context) {
        public static final Terms NONE = new Terms(null, null, null, null);
    }

    /** OFFSET 0 keeps the planner from computing the hash for each of its uses. */
    private static final String CLAIM = """
        SELECT outcome, run, changed, attempt, resource_id, context, status, headers, body,
            principal AS principal_id, idem_key(key) AS idempotency_key
        FROM (SELECT ?::text, ?::text, ?::text) AS request (principal, key, namespace),
            (SELECT coalesce(?::bytea, %s) OFFSET 0) AS hashed (hash),
            idem_try_insert(principal, key, hash, ?::text, also_accept => ?::bytea[],
                retention => ?::interval, call_timeout => ?::interval, dedup_window => ?::interval,
                context => ?::jsonb || CASE WHEN namespace IS NULL THEN '{}'
                    ELSE jsonb_build_object('call_key', idem_call_key(namespace, principal, key, hash)) END)""";

    /** Two statements, since a role needs the right to each function that a statement names. */
    private static final String BY_BODY = CLAIM.formatted("idem_hash(?::bytea, ?::text)");
    private static final String BY_TARGET_AND_BODY =
        CLAIM.formatted("idem_request_hash(?::text, ?::text, ?::bytea, mode => ?::text)");

    /** Only in this statement do errors about a key or a body concern the client's. */
    public static Claim take(Transaction transaction, String operation, RequestValues request, Terms terms) {
        requireSendable(request);
        boolean empty = request.body() == null || request.body().length == 0;
        Request.Mode mode = empty ? Request.Mode.RAW : request.mode();
        List<Object> values = new ArrayList<>();
        Collections.addAll(values, request.principal(), request.key(), terms.namespace(), request.hash());
        if (request.target() != null) {
            Collections.addAll(values, request.target().method(), request.target().path());
        }
        Collections.addAll(values, empty ? new byte[0] : request.body(), mode.name().toLowerCase(Locale.ROOT),
            operation, request.alsoAccept(), Values.interval(request.retention()),
            Values.interval(terms.timeout()), Values.interval(terms.dedupWindow()), terms.context());
        try {
            String claim = request.target() == null ? BY_BODY : BY_TARGET_AND_BODY;
            return transaction.queryOne(claim, (row, _) -> of(row), values.toArray());
        } catch (DataAccessException error) {
            throw asBadRequest(error);
        }
    }

    public UUID resourceId() {
        return owner.resourceId();
    }

    private static Claim of(ResultSet row) throws SQLException {
        boolean run = row.getBoolean("run");
        return new Claim(row.getString("outcome"), run, row.getBoolean("changed"), Owner.of(row),
            run ? null : Responses.of(row));
    }

    /** A NUL or half of a surrogate pair can't reach the server, which checks everything else. */
    private static void requireSendable(RequestValues request) {
        Storable.text("the principal", request.principal());
        if (!Storable.isText(request.key())) {
            throw new BadRequest("idempotency_key_malformed");
        }
        if (request.target() != null && !Storable.isText(request.target().path())) {
            throw new BadRequest("request_malformed", "The path of the request is not valid.");
        }
    }

    private static RuntimeException asBadRequest(DataAccessException error) {
        String argument = Fault.argument(error);
        if ("body".equals(argument)) {
            // idem's messages about a body name the cause, and quote nothing of it.
            String detail = "The body of the request is not valid: " + Fault.serverMessage(error) + ".";
            return badRequest("request_malformed", detail, error);
        }
        if ("idempotency_key".equals(argument)) {
            boolean missing = "22004".equals(Fault.sqlState(error));
            return badRequest(missing ? "idempotency_key_missing" : "idempotency_key_malformed", null, error);
        }
        return error;
    }

    private static BadRequest badRequest(String code, String detail, Throwable cause) {
        var error = new BadRequest(code, detail);
        error.initCause(cause);
        return error;
    }
}
