package idem.internal.transactions;

import static idem.internal.common.Redaction.redacted;

import idem.Misuse;
import idem.internal.common.Fault;
import idem.internal.common.Pauses;
import idem.internal.common.Shutdown;
import idem.internal.common.Statements;
import idem.internal.common.Tracing;
import java.util.Map;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.ScheduledExecutorService;
import java.util.concurrent.ScheduledThreadPoolExecutor;
import java.util.function.Consumer;
import java.util.function.Supplier;
import javax.sql.DataSource;
import org.apache.commons.logging.LogFactory;
import org.springframework.jdbc.datasource.TransactionAwareDataSourceProxy;
import org.springframework.scheduling.concurrent.CustomizableThreadFactory;
import org.springframework.transaction.PlatformTransactionManager;
import org.springframework.transaction.support.TransactionSynchronizationManager;

/** What all operations on one database share. */
public final class SharedState {
    private final DataSource dataSource;
    private final PlatformTransactionManager manager;
    private final Statements jdbc;
    private final CurrentTransaction current;
    private final ScheduledThreadPoolExecutor timers;
    private final Pauses inboxPauses = new Pauses();
    private final Pauses callPauses = new Pauses();
    private final Shutdown shutdown = new Shutdown();
    private final Map<Class<?>, Object> attachments = new ConcurrentHashMap<>();
    private volatile String defaultNamespace;
    private volatile Tracing tracing = Tracing.NONE;
    private volatile Consumer<? super Exception> errorHook = error -> { };

    public SharedState(DataSource given, PlatformTransactionManager manager) {
        // Spring's transaction managers look through this proxy, and bind their connections to its target.
        dataSource = given instanceof TransactionAwareDataSourceProxy proxy ? proxy.getTargetDataSource() : given;
        this.manager = manager;
        jdbc = new Statements(dataSource);
        current = CurrentTransaction.of(dataSource, manager);

        var threads = new CustomizableThreadFactory("idem-watchdog-");
        threads.setDaemon(true);
        timers = new ScheduledThreadPoolExecutor(2, threads);
        timers.setRemoveOnCancelPolicy(true);
    }

    public DataSource dataSource() {
        return dataSource;
    }

    public PlatformTransactionManager manager() {
        return manager;
    }

    public Statements jdbc() {
        return jdbc;
    }

    public ScheduledExecutorService timers() {
        return timers;
    }

    public Transaction transaction() {
        return new Transaction(this, manager);
    }

    /** This thread must have a transaction in which statements on the data source take part. */
    public void requireTransaction(String subject) {
        if (!current.isOpen()) {
            Ending.refuseInHook(subject);
            throw new Misuse(subject + " belongs in the transaction of its cause, but none is open on this data "
                + "source; a method that is called from its own class ignores @Transactional, "
                + "and a listener must be a plain @EventListener that is not @Async");
        }
    }

    /** Calls that each keep a connection starve the pool, and then none can store its result. */
    public void requireNoConnection() {
        if (TransactionSynchronizationManager.isSynchronizationActive()) {
            throw new Misuse("a call commits its own transactions, and must hold no connection in between; "
                + "remove @Transactional, whatever its propagation, from the methods and tests that lead here");
        }
        if (EntityManagers.isAnyBound()) {
            throw new Misuse("an open EntityManager would hold its connection through the call; "
                + "set spring.jpa.open-in-view=false");
        }
    }

    /** The one object of this class that a higher layer keeps for this database. */
    public <T> T attached(Class<T> type, Supplier<T> first) {
        return type.cast(attachments.computeIfAbsent(type, absent -> first.get()));
    }

    public Pauses inboxPauses() {
        return inboxPauses;
    }

    /** These end last: a call's result is worth the wait. */
    public Pauses callPauses() {
        return callPauses;
    }

    public Shutdown shutdown() {
        return shutdown;
    }

    /** That of calls. It is null or empty if there is none. */
    public String defaultNamespace() {
        return defaultNamespace;
    }

    public void defaultNamespace(String value) {
        defaultNamespace = value;
    }

    public Tracing tracing() {
        return tracing;
    }

    public void traceWith(Tracing value) {
        tracing = value;
    }

    public void onError(Consumer<? super Exception> hook) {
        errorHook = hook;
    }

    /** Gives the application an error that the package does not throw. A failure of the hook changes no outcome. */
    public void callErrorHook(Exception error) {
        try {
            errorHook.accept(error);
        } catch (Exception | LinkageError another) {    // in Kotlin, it may throw a checked one
            LogFactory.getLog("idem").error("onError threw " + Fault.nameOf(another), redacted(another));
        }
    }

    public void close() {
        shutdown.begin();
        inboxPauses.end();
        callPauses.end();
        shutdown.awaitJobs();
        timers.shutdown();
        current.close();
    }
}
