package idem.internal.inbox;

import idem.internal.transactions.SharedState;
import java.util.function.Supplier;
import java.util.stream.Stream;
import org.springframework.context.SmartLifecycle;

/** Its phase stops first. A call of handle in its backoff would hold up the end of the application. */
public final class InboxLifecycle implements SmartLifecycle {
    private final Supplier<Stream<SharedState>> databases;
    private volatile boolean running;

    public InboxLifecycle(Supplier<Stream<SharedState>> databases) {
        this.databases = databases;
    }

    @Override
    public void start() {
        running = true;
        databases.get().forEach(shared -> shared.inboxPauses().allow());
    }

    @Override
    public void stop() {
        running = false;
        databases.get().forEach(shared -> shared.inboxPauses().end());
    }

    @Override
    public boolean isRunning() {
        return running;
    }
}
