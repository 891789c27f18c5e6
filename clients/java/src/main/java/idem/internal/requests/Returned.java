package idem.internal.requests;

import idem.Misuse;
import java.util.Optional;
import java.util.Set;
import java.util.concurrent.CompletionStage;
import java.util.concurrent.Future;
import org.springframework.core.ReactiveAdapterRegistry;

/** Decides whether what send or ask has returned is the provider's definite result. */
final class Returned {
    /** The provider has not looked at the request, so these say nothing about it. */
    private static final Set<Integer> NO_ANSWER = Set.of(301, 307, 308, 401, 408, 429);
    /** Clients follow these with a GET in place of the POST, whose response says nothing about the call. */
    private static final Set<Integer> DROPS_THE_CALL = Set.of(300, 301, 302);
    /** This may lead to the call's outcome or to a login page, which only the application can tell apart. */
    private static final int SEE_OTHER = 303;

    private Returned() { }

    /** isRead tells whether the application gave respond or settle. Without them, nobody would notice a refusal. */
    static <R> Answer<R> asAnswer(R returned, boolean isRead) throws Exception {
        Object value = returned instanceof Optional<?> optional ? optional.orElse(null) : returned;
        if (value == null) {
            return Answer.of(null);
        }
        if (value instanceof Future || value instanceof CompletionStage
                || ReactiveAdapterRegistry.getSharedInstance().getAdapter(value.getClass()) != null) {
            throw new Misuse("wait for the bank's answer, and return that, not a " + value.getClass().getName());
        }
        Optional<String> reason = whyNoAnswer(value, isRead);
        if (reason.isEmpty()) {
            return Answer.of(returned);
        }
        if (value instanceof AutoCloseable response) {      // no callback gets it, and it holds a pooled connection
            response.close();
        }
        return Answer.none(reason.get());
    }

    private static Optional<String> whyNoAnswer(Object value, boolean isRead) throws ReflectiveOperationException {
        Optional<Integer> redirect = HttpStatuses.before(value).stream()
            .filter(status -> DROPS_THE_CALL.contains(status) || status == SEE_OTHER && !isRead).findFirst();
        if (redirect.isPresent()) {
            return Optional.of("HTTP " + redirect.get());
        }
        return HttpStatuses.ofResponse(value)
            .filter(status -> isRead ? status >= 500 || NO_ANSWER.contains(status) : status / 100 != 2)
            .map(status -> "HTTP " + status);
    }
}
