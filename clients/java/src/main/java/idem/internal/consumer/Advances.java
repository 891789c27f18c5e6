package idem.internal.consumer;

import static idem.internal.common.Redaction.redacted;

import idem.internal.common.Fault;
import idem.internal.transactions.Watchdog;
import java.time.Duration;
import java.util.HashMap;
import java.util.Map;
import java.util.concurrent.CountDownLatch;
import java.util.concurrent.ExecutorService;
import java.util.concurrent.Executors;
import java.util.concurrent.TimeUnit;
import org.apache.commons.logging.Log;
import org.apache.commons.logging.LogFactory;
import org.apache.kafka.common.TopicPartition;
import org.springframework.scheduling.concurrent.CustomizableThreadFactory;

/**
 * Stores how far the lanes are, in the order of the poll thread's calls. It has a thread of its own and takes no turn,
 * so it neither holds up the commits to Kafka nor waits for an effect.
 */
final class Advances implements AutoCloseable {
    private static final Log LOG = LogFactory.getLog("idem");

    private final Session session;
    private final String consumer;
    private final PositionStatements statements;
    private final ExecutorService thread;
    private CountDownLatch lastDone = new CountDownLatch(0);
    private String lastFault;       // of its own thread

    Advances(Session session) {
        this.session = session;
        consumer = session.plan().name().consumer();
        statements = new PositionStatements(session);
        var factory = new CustomizableThreadFactory("idem-" + consumer + "-positions-");
        factory.setDaemon(true);    // a silent database must not keep the process alive
        thread = Executors.newSingleThreadExecutor(factory);
    }

    boolean isIdle() {
        return lastDone.getCount() == 0;
    }

    /** Begins one try for those that need it. After a failure, they still do at the next call. */
    void store(Map<TopicPartition, PartitionLane> lanes) {
        Map<TopicPartition, Position> moved = new HashMap<>();
        lanes.forEach((partition, lane) -> lane.positionToStore().ifPresent(found -> moved.put(partition, found)));
        if (moved.isEmpty()) {
            return;
        }
        Map<TopicPartition, PartitionLane> owners = Map.copyOf(lanes);
        var done = new CountDownLatch(1);
        lastDone = done;
        thread.execute(() -> {
            try {
                if (tryToStore(moved)) {
                    moved.forEach((partition, position) -> owners.get(partition).noteStored(position));
                }
            } finally {
                done.countDown();
            }
        });
    }

    void awaitIdle(Duration limit) {
        try {
            if (!lastDone.await(limit.toMillis(), TimeUnit.MILLISECONDS)) {
                LOG.warn(consumer + " does not wait any longer for the database to store its positions");
            }
        } catch (InterruptedException interrupted) {
            Thread.currentThread().interrupt();
        }
    }

    @Override
    public void close() {
        thread.shutdown();
    }

    private boolean tryToStore(Map<TopicPartition, Position> moved) {
        var shared = session.plan().shared();
        try {
            Watchdog.run(shared, shared.transaction(), transaction -> {
                session.noteServer(PositionStatements.begin(transaction));
                statements.advance(transaction, moved);
                return null;
            });
            lastFault = null;
            return true;
        } catch (Exception error) {
            if (!Fault.nameOf(error).equals(lastFault)) {
                lastFault = Fault.nameOf(error);
                LOG.warn(consumer + " could not store its positions: " + lastFault, redacted(error));
            }
            return false;
        }
    }
}
