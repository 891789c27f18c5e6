package idem.internal.inbox;

import idem.Message;
import idem.internal.transactions.Transaction;
import java.time.Duration;
import java.util.List;
import org.apache.commons.logging.LogFactory;

/**
 * Lets one batch wait in Kafka while the held letters of one of its keys are being applied. If it were held too, a busy
 * key would get letters faster than it loses them.
 */
final class Drains {
    private static final String IS_DRAINING = "SELECT inbox_is_draining(?::text, ?::text, ?::bytea[])";
    private static final Duration BETWEEN_TRIES = Duration.ofMillis(500);

    /** Rolls back the transaction of a batch that has to wait. */
    static final class UnderWay extends RuntimeException {
        private static final long serialVersionUID = 1;

        UnderWay() {
            super(null, null, false, false);
        }
    }

    private final String consumer;
    private final boolean mayWait;
    private boolean hasLogged;

    Drains(String consumer, boolean mayWait) {
        this.consumer = consumer;
        this.mayWait = mayWait;
    }

    /** For the messages that are about to be held. Those of a batch that may wait are all of one partition. */
    void requireNone(Transaction transaction, List<Message> toHold) {
        if (!mayWait || toHold.isEmpty()) {
            return;
        }
        byte[][] keys = toHold.stream().map(Message::key).toArray(byte[][]::new);
        String topic = toHold.getFirst().topic();
        if (transaction.queryOne(IS_DRAINING, (row, _) -> row.getBoolean(1), consumer, topic, keys)) {
            throw new UnderWay();
        }
    }

    /** Logs the first wait, and returns the time until the next try. */
    Duration noteWait(Object subject) {
        if (!hasLogged) {
            hasLogged = true;
            LogFactory.getLog("idem")
                .info(subject + ": its partition waits while held dead letters are being applied");
        }
        return BETWEEN_TRIES;
    }
}
