package idem.internal.listener;

import idem.internal.common.Messages;
import idem.internal.inbox.DatabaseChecks;
import idem.internal.inbox.InboxCore;
import idem.internal.inbox.InboxName;
import idem.internal.inbox.Progress;
import idem.internal.inbox.Repairs;
import idem.internal.transactions.SharedState;
import java.util.List;
import java.util.concurrent.atomic.AtomicBoolean;
import java.util.concurrent.locks.LockSupport;
import java.util.function.Consumer;
import org.apache.commons.logging.Log;
import org.apache.commons.logging.LogFactory;
import org.apache.kafka.clients.consumer.ConsumerRecord;
import org.springframework.kafka.support.KafkaUtils;

/** Keeps a listener from returning or throwing, after either of which a container may commit its records' offsets. */
public final class Listeners {
    private static final Log LOG = LogFactory.getLog("idem");
    private static final ThreadLocal<Boolean> ABANDONED = new ThreadLocal<>();
    private static final AtomicBoolean WARNED = new AtomicBoolean();

    private Listeners() { }

    public static void consume(InboxCore inbox, List<? extends ConsumerRecord<?, ?>> records) {
        throwIfAbandoned();
        InboxName name = inbox.name();
        GroupMember member = GroupMember.current();
        if (member == null) {
            UnseenCallers.noteUse(name);
        } else {
            member.parent().noteUse(name);
        }
        waitOutFaults(name, progress -> {
            DatabaseChecks.of(name).passOnce(progress);
            if (member != null) {
                member.requireSafeSettings();
            }
            inbox.steps(progress).applyAll(records.stream().map(Messages::convert).toList());
        });
        if (member != null) {
            member.noteConsumed(records);
        }
    }

    static void waitOutFaults(InboxName name, Consumer<Progress> work) {
        try (Progress progress = GroupMember.progressOnThisThread(name)) {
            repeatUntilDone(name.shared(), progress, work);
        }
    }

    private static void repeatUntilDone(SharedState shared, Progress progress, Consumer<Progress> work) {
        if (ABANDONED.get() != null && !WARNED.getAndSet(true)) {
            LOG.error("the guard that stops a container is off: this one went on after idem's Error, "
                + "so a record may be skipped when the application stops; don't catch an Error in a listener");
        }
        try {
            Repairs.repeatUntilDone(shared, progress, () -> work.accept(progress));
        } catch (InterruptedException stopping) {
            throw abandon();
        } catch (Error error) {
            ABANDONED.set(true);
            throw error;
        }
    }

    /** Throws the Error again if something has caught it. */
    static void throwIfAbandoned() {
        if (!GroupMember.isCurrentAbandoned()) {
            return;
        }
        if (!GroupMember.current().hasClosed()) {
            LOG.error("something has caught idem's Error, and its container was created after the start; "
                + "this thread waits for the end of the process, so that it commits no offset");
            waitForEver();
        }
        throw new Stopping();
    }

    /** Call it on a container's thread as that ends. It keeps records that were not handled from being committed. */
    static void beforeLastCommit(org.apache.kafka.clients.consumer.Consumer<?, ?> consumer) {
        if (GroupMember.isCurrentAbandoned()) {
            GroupMember.current().close(consumer);
        } else if (ABANDONED.get() != null || PollObserver.isAmidRecordsOfInbox()) {
            consumer.unsubscribe();     // or else enable.auto.commit would commit the whole poll
        }
        ABANDONED.remove();
    }

    private static Error abandon() {
        // An asynchronous listener's container would take even an Error for a failed record.
        if (KafkaUtils.getConsumerGroupId() == null) {
            waitForEver();
        }
        ABANDONED.set(true);
        if (GroupMember.current() != null) {
            GroupMember.current().abandon();
        }
        return new Stopping();
    }

    private static void waitForEver() {
        while (true) {
            LockSupport.park(Listeners.class);
            Thread.interrupted();
        }
    }

    /** An Error is all that spring-kafka passes to no error handler. */
    private static final class Stopping extends Error {
        private static final long serialVersionUID = 1;

        Stopping() {
            super("the application is stopping; the record's offset stays uncommitted", null, false, false);
        }
    }
}
