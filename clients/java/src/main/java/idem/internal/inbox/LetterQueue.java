package idem.internal.inbox;

import static idem.internal.common.Redaction.redacted;

import idem.Message;
import idem.Unhandled;
import idem.internal.transactions.Transaction;
import idem.internal.transactions.Watchdog;
import java.nio.ByteBuffer;
import java.sql.Array;
import java.sql.ResultSet;
import java.sql.SQLException;
import java.time.Duration;
import java.util.Arrays;
import java.util.HashSet;
import java.util.List;
import java.util.Optional;
import java.util.Set;
import java.util.stream.Stream;
import org.apache.commons.logging.Log;
import org.apache.commons.logging.LogFactory;

/** The requeued letters of one name, without those that its lane could not apply. It is not thread-safe. */
public final class LetterQueue {
    private static final Log LOG = LogFactory.getLog("idem");
    private static final Duration LEAVE_REQUEUED_FOR = Duration.ofMinutes(1);

    private static final String TAKE_FIRST =
        "SELECT * FROM inbox_take_after(?::text, ?::text[], ?::bytea[], NULL, NULL)";

    /** It has a row also if there is no letter, so that an idle consumer notices a change of the server. */
    private static final String TAKE_AFTER = """
        SELECT letter.*, server FROM inbox_server() AS server
        LEFT JOIN inbox_take_after(?::text, ?::text[], ?::bytea[], ?::text, ?::integer) AS letter ON true""";

    private record Taken(String server, List<Message> letters) { }

    private final InboxName name;
    private final Caller lane;
    private final Set<ByteBuffer> deferred = new HashSet<>();
    private Set<ByteBuffer> leftRequeued = new HashSet<>();
    private Set<ByteBuffer> leftRequeuedBefore = Set.of();
    private long leftRequeuedSince;
    private Message lastTaken;      // null at first

    public LetterQueue(InboxName name, Caller lane) {
        this.name = name;
        this.lane = lane;
    }

    /**
     * For a caller without a lane: takes the first letter, if there is one, with the id that its record had. The commit
     * settles it.
     *
     * @param topics null for all
     */
    static List<Message> takeFirst(Transaction transaction, String consumer, List<String> topics,
            List<byte[]> exceptIds) {
        return transaction.query(TAKE_FIRST, (row, _) -> letterOf(row), consumer,
            topics == null ? null : topics.toArray(String[]::new), exceptIds.toArray(byte[][]::new));
    }

    /** The next letter of these topics, which stays requeued. */
    public Optional<Message> peek(List<String> topics) throws InterruptedException {
        try {
            return Watchdog.run(name.shared(), name.shared().transaction(), transaction -> {
                List<Message> taken = take(transaction, topics);
                if (!taken.isEmpty()) {
                    throw new PutBack(taken.getFirst());
                }
                return Optional.empty();
            });
        } catch (PutBack found) {
            return Optional.of(found.letter());
        } catch (InterruptedException ended) {
            throw ended;
        } catch (Exception error) {
            throw new Unhandled(InboxFailures.about(Batch.REQUEUED, error), error);
        }
    }

    /** Gives the letter one attempt. False if it is no longer the next one, as when another instance has it. */
    public boolean apply(Message letter, InboxSteps steps) {
        try {
            return steps.applyRequeued(transaction -> {
                List<Message> taken = take(transaction, List.of(letter.topic()));
                if (!taken.isEmpty() && !idOf(taken.getFirst()).equals(idOf(letter))) {
                    throw new PutBack(taken.getFirst());
                }
                return taken;
            });
        } catch (PutBack another) {
            return false;
        }
    }

    /** Gives the other partitions their turn before that of this letter has its next one. */
    public void continueAfterPartitionOf(Message letter) {
        lastTaken = letter;
    }

    /** Lets the letters of other keys pass this one, until {@link #endRound}. */
    public void deferToNextRound(Message letter) {
        deferred.add(idOf(letter));
    }

    /** Puts back the letters that were deferred, and tells whether there were any. */
    public boolean endRound() {
        boolean hadAny = !deferred.isEmpty();
        deferred.clear();
        return hadAny;
    }

    /** Leaves a letter requeued, and lets the others pass it. The cause may be null. */
    public void leaveRequeued(Message letter, String reason, Throwable cause) {
        if (leftRequeued.isEmpty()) {
            leftRequeuedSince = System.nanoTime();
        }
        leftRequeued.add(idOf(letter));
        if (leftRequeuedBefore.contains(idOf(letter))) {
            return;
        }
        String line = letter + " stays requeued for '" + name.consumer() + "': " + reason;
        if (cause == null) {
            LOG.warn(line);
        } else {
            LOG.error(line, redacted(cause));
        }
    }

    public void retryLeftRequeuedIfDue() {
        if (!leftRequeued.isEmpty() && System.nanoTime() - leftRequeuedSince > LEAVE_REQUEUED_FOR.toNanos()) {
            leftRequeuedBefore = leftRequeued;
            leftRequeued = new HashSet<>();
        }
    }

    /** Takes the next letter, if there is one, after the partition that has had its turn. */
    private List<Message> take(Transaction transaction, List<String> topics) throws InterruptedException {
        byte[][] exceptIds =
            Stream.concat(leftRequeued.stream(), deferred.stream()).map(ByteBuffer::array).toArray(byte[][]::new);
        Taken taken = transaction.queryOne(TAKE_AFTER, (row, _) -> takenOf(row), name.consumer(),
            topics.toArray(String[]::new), exceptIds, lastTaken == null ? null : lastTaken.topic(),
            lastTaken == null ? null : lastTaken.partition());
        lane.requireServer(taken.server());
        return taken.letters();
    }

    private static Taken takenOf(ResultSet row) throws SQLException {
        return new Taken(row.getString("server"), row.getString("topic") == null ? List.of() : List.of(letterOf(row)));
    }

    private static ByteBuffer idOf(Message letter) {
        return ByteBuffer.wrap(letter.eventId());
    }

    private static Message letterOf(ResultSet row) throws SQLException {
        Array headers = row.getArray(7);
        return new Message(row.getString(1), row.getInt(2), row.getLong(3), row.getBytes(4), row.getBytes(5),
            row.getBytes(6), headers == null ? List.of() : Arrays.asList((byte[][]) headers.getArray()));
    }
}
