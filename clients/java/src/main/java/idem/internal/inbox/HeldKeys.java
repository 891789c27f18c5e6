package idem.internal.inbox;

import idem.Inbox.Outcome;
import idem.Message;
import idem.internal.transactions.SharedState;
import java.util.LinkedHashSet;
import java.util.SequencedSet;
import java.util.zip.CRC32C;
import org.apache.commons.logging.LogFactory;

/** Logs the first held message of a topic and key, and no other until one of them is applied from Kafka again. */
final class HeldKeys {
    private static final int MAX_KEYS = 10_000;     // beyond that, the oldest may be logged again

    /** A key can be long. If two have the same checksum, only a line of the log is lost. */
    private record Key(String consumer, String topic, long checksum) {
        static Key of(String consumer, Message message) {
            var checksum = new CRC32C();
            checksum.update(message.key());
            return new Key(consumer, message.topic(), checksum.getValue());
        }
    }

    private final SequencedSet<Key> logged = new LinkedHashSet<>();

    static HeldKeys of(SharedState shared) {
        return shared.attached(HeldKeys.class, HeldKeys::new);
    }

    /** For delivered messages whose transaction has committed. */
    synchronized void note(String consumer, Batch batch) {
        batch.applied().stream().filter(message -> message.key() != null)
            .forEach(message -> logged.remove(Key.of(consumer, message)));
        for (Message message : batch.with(Outcome.DEAD)) {
            if (logged.add(Key.of(consumer, message))) {
                LogFactory.getLog("idem").warn(message + ": held behind a dead letter of its key; "
                    + "later ones of that key are not logged");
            }
            if (logged.size() > MAX_KEYS) {
                logged.removeFirst();
            }
        }
    }
}
