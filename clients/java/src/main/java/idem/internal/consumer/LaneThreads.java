package idem.internal.consumer;

import java.time.Duration;
import java.util.Collection;
import java.util.Map;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.CountDownLatch;
import java.util.concurrent.ExecutorService;
import java.util.concurrent.Executors;
import java.util.concurrent.TimeUnit;
import java.util.function.Consumer;
import org.apache.commons.logging.LogFactory;
import org.springframework.scheduling.concurrent.CustomizableThreadFactory;

/** The threads of one consumer's lanes. */
final class LaneThreads implements AutoCloseable {
    private final String consumer;
    private final Consumer<Throwable> onFailure;
    private final ExecutorService threads;
    private final Map<Lane, CountDownLatch> working = new ConcurrentHashMap<>();

    LaneThreads(String consumer, Consumer<Throwable> onFailure) {
        this.consumer = consumer;
        this.onFailure = onFailure;
        var factory = new CustomizableThreadFactory("idem-" + consumer + "-");
        factory.setDaemon(true);    // an effect that hangs must not keep the process alive
        threads = Executors.newCachedThreadPool(factory);
    }

    void start(Lane lane) {
        var done = new CountDownLatch(1);
        working.put(lane, done);
        threads.execute(() -> {
            try {
                lane.work();
            } catch (InterruptedException | RuntimeException | Error error) {
                lane.giveUpTurn();
                if (!(error instanceof InterruptedException && lane.hasEnded())) {
                    onFailure.accept(error);
                }
            } finally {
                working.remove(lane, done);
                done.countDown();
            }
        });
    }

    /** Ends the lanes, and gives their open transactions that long to finish, with their hooks. */
    void finish(Collection<? extends Lane> lanes, Duration grace) {
        lanes.forEach(Lane::end);
        long end = System.nanoTime() + grace.toNanos();
        try {
            for (Lane lane : lanes) {
                CountDownLatch done = working.get(lane);
                if (done != null && !done.await(end - System.nanoTime(), TimeUnit.NANOSECONDS)) {
                    LogFactory.getLog("idem").warn(consumer + " does not wait any longer for an effect or the "
                        + "database; no offset is committed for work that is not done");
                    return;
                }
            }
        } catch (InterruptedException interrupted) {
            Thread.currentThread().interrupt();
        } finally {
            lanes.forEach(Lane::abandon);
        }
    }

    @Override
    public void close() {
        threads.shutdown();
    }
}
