package idem.internal.inbox;

import idem.ConsumerStatus;
import idem.ConsumerStatus.State;
import idem.internal.common.Pauses;
import java.time.Duration;
import java.time.Instant;
import java.util.Optional;
import java.util.concurrent.ExecutionException;
import java.util.concurrent.FutureTask;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.TimeoutException;
import java.util.function.BooleanSupplier;

/** Keeps one member out of its consumer group until its database has passed the {@link DatabaseChecks}. */
public final class StartGate implements Caller {
    private static final long BETWEEN_CHECKS_MILLIS = 50;

    private final InboxName name;
    private final Instant since = Instant.now();
    private final Pauses ownPauses = new Pauses();
    private volatile Progress progress;
    private volatile String server;
    private volatile boolean isOpen;

    public StartGate(InboxName name) {
        this.name = name;
    }

    /** False if the member is stopped first. Another thread asks, so that no silent database delays that stop. */
    public boolean await(BooleanSupplier isStopping) throws InterruptedException {
        var checks = new FutureTask<>(this::passChecks);
        var thread = new Thread(checks, "idem-" + name.consumer() + "-start");
        thread.setDaemon(true);
        thread.start();
        try {
            while (!isOpen && !isStopping.getAsBoolean()) {
                isOpen = hasPassedSoon(checks);
            }
            return isOpen;
        } finally {
            ownPauses.end();
        }
    }

    /** The result of inbox_server() in the database that has passed. */
    public String server() {
        return server;
    }

    /** Empty once the member may join. */
    public Optional<ConsumerStatus> status() {
        if (isOpen) {
            return Optional.empty();
        }
        return Optional.ofNullable(progress).map(Progress::status).filter(status -> status.state() != State.WORKING)
            .or(() -> Optional.of(new ConsumerStatus(State.WAITING_FOR_KAFKA, since)));
    }

    /** Only the member's stop ends a wait, since it would otherwise go on and join. */
    @Override
    public void pause(Pauses ofApplication, Duration time) throws InterruptedException {
        ownPauses.pause(time);
    }

    private static boolean hasPassedSoon(FutureTask<Boolean> checks) throws InterruptedException {
        try {
            return checks.get(BETWEEN_CHECKS_MILLIS, TimeUnit.MILLISECONDS);
        } catch (TimeoutException notYet) {
            return false;
        } catch (ExecutionException failed) {
            throw new IllegalStateException("could not check the database", failed.getCause());
        }
    }

    private boolean passChecks() throws InterruptedException {
        try (Progress own = Progress.ofConsume(name, this)) {
            progress = own;
            Repairs.repeatUntilDone(name.shared(), own, () -> server = DatabaseChecks.of(name).pass(own));
            return true;
        }
    }
}
