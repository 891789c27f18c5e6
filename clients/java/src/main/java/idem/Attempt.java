package idem;

import idem.internal.common.Json;
import idem.internal.requests.CallPlan;
import idem.internal.requests.Owner;
import java.nio.charset.StandardCharsets;
import java.security.MessageDigest;
import java.security.NoSuchAlgorithmException;
import java.time.Instant;
import java.util.HexFormat;
import java.util.Locale;
import java.util.Map;
import java.util.Objects;
import java.util.Optional;
import java.util.UUID;
import java.util.regex.Pattern;

/**
 * One attempt at an external call, as the callbacks of a {@link Call} get it. A retry or a worker may make further
 * attempts at the same call, in which everything but the {@link #number number} and
 * {@link #unknownSince unknownSince} is the same.
 *
 * @param <C> the type of the context, which is the data that was passed to {@code run} or {@code schedule}
 */
public final class Attempt<C> {
    private static final Pattern UUID_TEXT = Pattern.compile("\\p{XDigit}{8}(-\\p{XDigit}{4}){3}-\\p{XDigit}{12}");

    private final Owner owner;
    private final C context;
    private final String callKey;

    Attempt(Owner owner, Class<C> contextType) {
        String json = Objects.requireNonNullElse(owner.context(), "{}");
        Object storedKey = Json.read(json, Map.class).get("call_key");
        this.owner = owner;
        context = Json.read(json, contextType);
        callKey = Objects.requireNonNullElse(storedKey, owner.resourceId()).toString();
    }

    /**
     * Returns the owner of the idempotency key, as it was passed to {@code run} or {@code schedule}.
     *
     * @return the principal as text, in lower case if it is a UUID
     */
    public String principal() {
        String principal = owner.principal();
        return UUID_TEXT.matcher(principal).matches() ? principal.toLowerCase(Locale.ROOT) : principal;
    }

    /**
     * Returns the idempotency key that was passed to {@code run} or {@code schedule}. Don't send it to the provider,
     * because two principals may use the same key. Send {@link #callKey() callKey} instead.
     *
     * @return the key as it is stored, without the quotes that its header may have had
     */
    public String key() {
        return owner.key();
    }

    /**
     * Returns a number that is higher in each later attempt at the same call. It is a fencing token and not a count, so
     * it does not start at 1.
     *
     * @return the attempt's number
     */
    public long number() {
        return owner.attempt();
    }

    /**
     * Returns the id to give the row that the call creates, such as your payment. Don't let what you send to the
     * provider depend on it, because a retry gets a new one if a failover has lost the first transaction.
     *
     * @return a UUID that idem generated for the first attempt
     */
    public UUID resourceId() {
        return owner.resourceId();
    }

    /**
     * Returns the data that was passed to {@code run} or {@code schedule} for the first attempt. The context of a retry
     * is ignored.
     *
     * @return the context, read back from its stored JSON
     */
    public C context() {
        return context;
    }

    /**
     * Returns the idempotency key to send to the provider, so that it can recognize a repeated call. It is derived from
     * the call's {@link Call.Builder#namespace(String) namespace} and the request.
     *
     * @return a UUID as text, which is the resource id if the namespace is null
     */
    public String callKey() {
        return callKey;
    }

    /**
     * Returns the id to put into the call's events, by which their consumers can tell a repeat from a new payment. If a
     * failover loses a call, its retry has a new {@link #resourceId() resourceId} and emits a second event, but has the
     * same id here.
     *
     * @return the SHA-256 of the {@link #callKey() callKey} in hexadecimal, which does not reveal that key
     */
    public String callId() {
        try {
            byte[] digest = MessageDigest.getInstance("SHA-256").digest(callKey.getBytes(StandardCharsets.UTF_8));
            return HexFormat.of().formatHex(digest);
        } catch (NoSuchAlgorithmException impossible) {
            throw new IllegalStateException(impossible);
        }
    }

    /**
     * Returns the time at which the call's outcome became unknown, by the database's clock. With it, a
     * {@link Call.Ask status query} can tell a call that the provider's search does not show yet from one that it has
     * lacked for a long time.
     *
     * @return the time in the attempt that the status query gets, and that {@code respond} and {@code settle} get with
     *     its result. In any other attempt, it is empty
     */
    public Optional<Instant> unknownSince() {
        return Optional.ofNullable(owner.unknownSince());
    }

    static <C> CallPlan.Attempts<C> withContext(Class<C> type) {
        return new CallPlan.Attempts<>(owner -> new Attempt<>(owner, type), attempt -> attempt.owner);
    }
}
