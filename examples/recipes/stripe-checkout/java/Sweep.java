package shop.checkout;

import com.stripe.exception.StripeException;
import java.time.Duration;
import org.slf4j.Logger;
import org.slf4j.LoggerFactory;
import org.springframework.context.SmartLifecycle;
import org.springframework.scheduling.concurrent.ThreadPoolTaskScheduler;

/** Runs closeAbandoned on a scheduler of its own, since EnableScheduling would start your other jobs too. */
final class Sweep implements SmartLifecycle {
    private static final Logger LOG = LoggerFactory.getLogger(Sweep.class);
    private static final Duration PAUSE = Duration.ofSeconds(300);

    private final Events events;
    private ThreadPoolTaskScheduler scheduler;

    Sweep(Events events) {
        this.events = events;
    }

    @Override
    public synchronized void start() {
        scheduler = new ThreadPoolTaskScheduler();
        scheduler.setThreadNamePrefix("checkout-sweep-");
        scheduler.setDaemon(true);      // it is safe to cut off at any point
        scheduler.setErrorHandler(error -> LOG.error("the sweep has failed", error));
        scheduler.initialize();
        scheduler.scheduleWithFixedDelay(this::sweep, PAUSE);
    }

    private void sweep() {
        try {
            events.closeAbandoned();
        } catch (StripeException error) {
            LOG.error("the sweep has failed: {}", StripeApi.describe(error));
        }
    }

    @Override
    public synchronized void stop() {
        if (isRunning()) {
            scheduler.shutdown();
            scheduler = null;
        }
    }

    @Override
    public synchronized boolean isRunning() {
        return scheduler != null;
    }
}
