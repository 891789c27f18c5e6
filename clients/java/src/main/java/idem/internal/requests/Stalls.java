package idem.internal.requests;

import idem.Call;
import java.time.Duration;
import java.util.Map;
import java.util.concurrent.Callable;
import java.util.concurrent.ConcurrentHashMap;

/** Notices a callback of a worker that does not return. */
final class Stalls {
    private final Map<Thread, Long> begun = new ConcurrentHashMap<>();      // of System.nanoTime

    boolean hasAnyLongerThan(Duration limit) {
        return begun.values().stream().anyMatch(start -> System.nanoTime() - start > limit.toNanos());
    }

    <C, R> CallPlan<C, R> watching(CallPlan<C, R> plan) {
        Call.Send<C, R> send = (attempt, left) -> time(() -> plan.send().send(attempt, left));
        Call.Respond<C, R> respond = (attempt, result) -> time(() -> plan.respond().respond(attempt, result));
        Call.Settle<C, R> settle = (attempt, result) -> time(() -> {
            plan.settle().settle(attempt, result);
            return null;
        });
        Call.Unknown unknown = resourceId -> time(() -> {
            plan.unknown().unknown(resourceId);
            return null;
        });
        return new CallPlan<>(plan.operation(), plan.attempts(), plan.namespace(), plan.timeout(), plan.dedupWindow(),
            plan.backoff(), plan.prepare(), send, respond, settle, unknown, plan.readsResult(),
            plan.independentFailures());
    }

    <T> T time(Callable<T> callback) throws Exception {
        begun.put(Thread.currentThread(), System.nanoTime());
        try {
            return callback.call();
        } finally {
            begun.remove(Thread.currentThread());
        }
    }
}
