package idem.internal.requests;

import idem.internal.common.Shutdown;
import idem.internal.transactions.SharedState;
import java.util.function.Supplier;
import java.util.stream.Stream;
import org.springframework.context.ApplicationContext;
import org.springframework.context.ApplicationListener;
import org.springframework.context.SmartLifecycle;
import org.springframework.context.event.ContextClosedEvent;
import org.springframework.core.Ordered;

/** Ends recovery as soon as the context begins to close, and waits for its calls before any bean is destroyed. */
public final class CallLifecycle implements SmartLifecycle, ApplicationListener<ContextClosedEvent>, Ordered {
    /** After the listeners and the web server, which stop meanwhile, and before executors and clients. */
    private static final int PHASE = DEFAULT_PHASE - 4096;

    private final ApplicationContext context;
    private final Supplier<Stream<SharedState>> databases;
    private volatile boolean running;

    public CallLifecycle(ApplicationContext context, Supplier<Stream<SharedState>> databases) {
        this.context = context;
        this.databases = databases;
    }

    @Override
    public void onApplicationEvent(ContextClosedEvent event) {
        if (context.equals(event.getApplicationContext())) {    // a child's events arrive too
            shutdowns().forEach(Shutdown::begin);
        }
    }

    @Override
    public int getOrder() {
        return HIGHEST_PRECEDENCE;
    }

    @Override
    public int getPhase() {
        return PHASE;
    }

    @Override
    public void start() {
        running = true;
    }

    @Override
    public void stop() {
        running = false;
        shutdowns().forEach(Shutdown::awaitJobs);
    }

    @Override
    public boolean isRunning() {
        return running;
    }

    private Stream<Shutdown> shutdowns() {
        return databases.get().map(SharedState::shutdown);
    }
}
