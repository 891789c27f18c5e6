package idem.internal.inbox;

import idem.Unhandled;
import idem.internal.transactions.Transaction;
import idem.internal.transactions.VersionCheck;
import java.time.Duration;
import java.util.Map;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.atomic.AtomicReference;
import org.apache.commons.logging.Log;
import org.apache.commons.logging.LogFactory;

/** What the consumers of one name ask before they read events: that idem's SQL will do, and that it is in no copy. */
final class DatabaseChecks {
    private static final Log LOG = LogFactory.getLog("idem");
    private static final Duration BETWEEN_LOOKS = Duration.ofSeconds(2);
    private static final String IN_COPY = "%s reads no events: this database is a copy (%s), and would take them from "
        + "the original's consumer group. If it has replaced the original, follow docs/recovery.md, or call "
        + "idem_resume() if nothing was lost. For tests, see \"Make a copy for tests\" in docs/backups.md.";

    /** Those of one database. */
    private record All(Map<InboxName, DatabaseChecks> byName) { }

    /** Why the database is a copy, or null, and its server's mark. */
    private record Answer(String copyReason, String server) { }

    private final InboxName name;
    private final AtomicReference<String> lastReason = new AtomicReference<>();

    private DatabaseChecks(InboxName name) {
        this.name = name;
    }

    static DatabaseChecks of(InboxName name) {
        return name.shared().attached(All.class, () -> new All(new ConcurrentHashMap<>())).byName()
            .computeIfAbsent(name, DatabaseChecks::new);
    }

    /**
     * Waits through outages, and while the database is a copy.
     *
     * @return the result of inbox_server() where it has passed
     * @throws Unhandled after a configuration error, or if the wait is cut short
     */
    String pass(Progress progress) {
        progress.turnTo(name.consumer(), null);
        try {
            while (true) {
                Answer answer = progress.retry(name.consumer(), () -> ask(progress));
                if (answer.copyReason() == null) {
                    return answer.server();
                }
                progress.pauseInCopy(BETWEEN_LOOKS);
            }
        } catch (Exception error) {
            throw new Unhandled(InboxFailures.about(name.consumer(), error), error);
        } finally {
            progress.endWaitInCopy();
        }
    }

    /** It logs each change. */
    private Answer ask(Progress progress) throws Exception {
        Answer answer = progress.run(name.shared().transaction(), DatabaseChecks::query);
        String reason = answer.copyReason();
        String before = lastReason.getAndSet(reason);
        if (reason != null && !reason.equals(before)) {
            LOG.warn(IN_COPY.formatted(name.consumer(), reason));
        } else if (reason == null && before != null) {
            LOG.info(name.consumer() + " goes on: this database no longer counts as a copy");
        }
        return answer;
    }

    private static Answer query(Transaction transaction) {
        new VersionCheck().require(transaction);
        return transaction.queryOne("SELECT inbox_copy_reason(), inbox_server()",
            (row, _) -> new Answer(row.getString(1), row.getString(2)));
    }
}
