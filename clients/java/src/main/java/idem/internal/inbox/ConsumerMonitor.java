package idem.internal.inbox;

import idem.ConsumerStatus;
import idem.ConsumerStatus.State;
import java.time.Instant;
import java.util.ArrayList;
import java.util.Comparator;
import java.util.List;
import java.util.Set;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.atomic.AtomicReference;

/** Derives the status of one consumer from its loops and the work that they have under way. */
public final class ConsumerMonitor {
    private static final Comparator<ConsumerStatus> PRECEDENCE =
        Comparator.comparing(ConsumerStatus::state).thenComparing(ConsumerStatus::since);

    private final InboxName name;
    private final Set<Progress> openCalls = ConcurrentHashMap.newKeySet();
    private final AtomicReference<ConsumerStatus> last = new AtomicReference<>(fromNow(State.STOPPED));

    ConsumerMonitor(InboxName name) {
        this.name = name;
    }

    public static ConsumerStatus fromNow(State state) {
        return new ConsumerStatus(state, Instant.now());
    }

    Set<Progress> openCalls() {
        return openCalls;
    }

    public ConsumerStatus status() {
        return last.updateAndGet(before -> {
            ConsumerStatus found = find();
            boolean hasOwnTime = found.state() != State.WORKING && found.state() != State.STOPPED;
            return found.state() == before.state() && !hasOwnTime ? before : found;
        });
    }

    /** Runs each second, so that a change has the right time however seldom the application asks. */
    void check() {
        openCalls.forEach(Progress::logIfSlow);
        status();
    }

    private ConsumerStatus find() {
        List<ConsumerStatus> all = new ArrayList<>(ConsumerMonitors.of(name.shared()).statusesOfSources(name));
        if (all.isEmpty() || name.shared().inboxPauses().hasEnded()) {
            return fromNow(State.STOPPED);
        }
        openCalls.forEach(call -> all.add(call.status()));
        return all.stream().min(PRECEDENCE).orElseThrow();
    }
}
