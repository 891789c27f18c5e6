package idem.bank;

import java.time.Duration;
import java.time.Instant;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.TimeUnit;
import org.springframework.beans.factory.annotation.Autowired;
import org.springframework.jdbc.core.JdbcTemplate;
import org.springframework.stereotype.Component;

/** As another request, which arrives at a chosen point of a handler. */
@Component
public class Rival {
    private static final Duration DEADLINE = Duration.ofMinutes(3);
    private static final String IS_BLOCKED =
        "SELECT EXISTS (SELECT FROM pg_locks WHERE NOT granted AND pg_backend_pid() = ANY (pg_blocking_pids(pid)))";

    @Autowired JdbcTemplate db;
    private volatile CompletableFuture<Void> running = CompletableFuture.completedFuture(null);

    /** Returns when the work has ended, or waits for the caller's transaction. */
    public void start(Runnable work) {
        running = CompletableFuture.runAsync(work);
        Instant deadline = Instant.now().plus(DEADLINE);
        while (!running.isDone() && !db.queryForObject(IS_BLOCKED, Boolean.class)) {
            if (Instant.now().isAfter(deadline)) {
                throw new IllegalStateException("the rival neither ends nor waits for a row");
            }
        }
    }

    public void awaitEnd() {
        running.orTimeout(DEADLINE.toSeconds(), TimeUnit.SECONDS).join();
    }
}
