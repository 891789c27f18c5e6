package idem.internal.requests;

import idem.BadRequest;
import idem.Request;
import idem.Response;
import idem.internal.common.Fault;
import idem.internal.common.Reply;
import idem.internal.common.Responses;
import idem.internal.common.Storable;
import idem.internal.common.Values;
import idem.internal.transactions.Transaction;
import java.sql.ResultSet;
import java.sql.SQLException;
import java.time.Duration;
import java.util.Arrays;
import java.util.Locale;
import java.util.Objects;
import java.util.UUID;
import org.springframework.dao.DataAccessException;

/**
 * The result of a request's claim. It has an owner if it runs, and otherwise a response.
 *
 * @param isNew whether it has inserted the record
 * @param newlyUnknown the id of the resource, if this claim has made its record UNKNOWN
 */
public record Claim(Owner owner, boolean isNew, Response response, UUID newlyUnknown) {
    /** What only a claim for a call has. The context is JSON. */
    public record Terms(String namespace, Duration timeout, Duration dedupWindow, String context) {
        public static final Terms NONE = new Terms(null, null, null, null);
    }

    private static final String CLAIM = """
        SELECT * FROM idem_begin_request(?::text, ?::text, ?::text, ?::text, ?::text, ?::bytea, ?::text, ?::bytea,
            ?::text, ?::text, ?::text, ?::text, ?::text, ?::text)""";

    /** Only in this statement do errors about a key or a body concern the client's. */
    public static Claim take(Transaction transaction, String operation, RequestValues request, Terms terms) {
        requireSendable(request);
        boolean empty = request.body() == null || request.body().length == 0;
        Request.Mode mode = empty ? Request.Mode.RAW : request.mode();
        var target = Objects.requireNonNullElse(request.target(), new RequestValues.Target(null, null));
        try {
            return transaction.ask(CLAIM, Claim::of,
                request.principal(), request.key(), operation, target.method(), target.path(),
                empty ? new byte[0] : request.body(), mode.name().toLowerCase(Locale.ROOT),
                Values.bytes(request.hash()),
                request.alsoAccept() == null ? null : Values.array(Arrays.stream(request.alsoAccept())),
                Values.interval(request.retention()), terms.namespace(),
                Values.interval(terms.timeout()), Values.interval(terms.dedupWindow()), terms.context());
        } catch (DataAccessException error) {
            throw asBadRequest(error);
        }
    }

    public boolean run() {
        return owner != null;
    }

    public UUID resourceId() {
        return owner.resourceId();
    }

    private static Claim of(Reply reply, ResultSet row) throws SQLException {
        if (!reply.isTrue("run")) {
            UUID unknown = reply.isTrue("is_newly_unknown") ? UUID.fromString(reply.text("resource_id")) : null;
            return new Claim(null, false, Responses.of(reply, row), unknown);
        }
        var owner = new Owner(reply.text("principal_id"), reply.text("idempotency_key"),
            reply.number("attempt").longValue(), UUID.fromString(reply.text("resource_id")), row.getString("context"));
        return new Claim(owner, "STARTED".equals(reply.text("outcome")), null, null);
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
