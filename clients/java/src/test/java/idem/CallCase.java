package idem;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertTrue;

import idem.internal.requests.CallPlan;
import idem.internal.requests.WorkLoop;
import idem.internal.requests.Worker;
import java.lang.reflect.InvocationTargetException;
import java.lang.reflect.Proxy;
import java.sql.Connection;
import java.sql.SQLException;
import java.time.Duration;
import java.util.List;
import java.util.Queue;
import java.util.concurrent.CopyOnWriteArrayList;
import java.util.concurrent.CountDownLatch;
import java.util.concurrent.ScheduledThreadPoolExecutor;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.atomic.AtomicInteger;
import java.util.function.BooleanSupplier;
import javax.sql.DataSource;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.BeforeEach;
import org.springframework.context.SmartLifecycle;
import org.springframework.jdbc.datasource.DelegatingDataSource;
import org.springframework.jdbc.support.JdbcTransactionManager;
import org.springframework.transaction.support.TransactionTemplate;

/** Tests of scheduled calls, each with an Idem of its own, whose use of the database they can watch and disturb. */
abstract class CallCase extends DatabaseCase {
    /** Gets "connect", the text of each prepared statement, and "committed". */
    interface Observer {
        void see(String event) throws SQLException;
    }

    static final Duration HOUR = Duration.ofHours(1);
    static final String DUE = "state = 'IN_PROGRESS' AND call_started_at IS NULL AND expires_at IS NULL";
    static final String COMPLETED = "state = 'COMPLETED'";

    final DataSource pool = new ObservedPool();
    final JdbcTransactionManager manager = new JdbcTransactionManager(pool);
    final Idem own = new Idem(pool, manager);
    final Queue<Runnable> timers = ((ScheduledThreadPoolExecutor) own.shared().timers()).getQueue();
    final AtomicInteger borrowed = new AtomicInteger();
    final List<String> sent = new CopyOnWriteArrayList<>();
    final List<Exception> errors = new CopyOnWriteArrayList<>();
    final CountDownLatch answer = new CountDownLatch(1);
    volatile Observer observer = event -> { };

    @BeforeEach
    void collectErrors() {
        own.onError(errors::add);
    }

    @AfterEach
    void close() {
        Thread.interrupted();
        answer.countDown();
        own.close();
    }

    Call.Builder<Object, Object> sms(Call.Send<Object, Object> send) {
        return own.call("sms", Object.class).namespace(null).timeout(Duration.ofMinutes(1)).backoff(HOUR)
            .send((attempt, left) -> {
                sent.add(attempt.key());
                return send.send(attempt, left);
            });
    }

    Call.Builder<Object, Object> smsThatSucceeds() {
        return sms((attempt, left) -> true);
    }

    Call.Builder<Object, Object> smsThatThrows(Exception error) {
        return sms((attempt, left) -> {
            throw error;
        });
    }

    /** Until the test gives the answer. */
    Call.Builder<Object, Object> smsThatWaits() {
        return sms((attempt, left) -> answer.await(1, TimeUnit.MINUTES));
    }

    /** They are due in this order. */
    void schedule(String... keys) {
        Call<Object, Object> call = smsThatSucceeds().build();
        for (String key : keys) {
            new TransactionTemplate(manager).executeWithoutResult(status -> call.schedule("shop", key, null));
        }
    }

    /** They may be asked about at once. */
    void leaveUnknown(String... keys) {
        schedule(keys);
        sms((attempt, left) -> null).build().recover();
        List.of(keys).forEach(CallCase::makeDue);
    }

    /** A worker with one slot, and with other waits than those of Call.work. */
    SmartLifecycle workerWith(WorkLoop.Waits waits, Call.Send<Object, Object> send, Call.Ask<Object, Object> ask) {
        var plan = new CallPlan<>("sms", Attempt.withContext(Object.class), null, HOUR, Duration.ZERO, HOUR,
            null, send, (attempt, result) -> CREATED, (attempt, result) -> { }, resourceId -> { }, false, false);
        return new Worker("sms", () -> new WorkLoop<>(own.shared(), plan, 1, ask, waits));
    }

    static void makeDue(String key) {
        jdbc.execute("SELECT idem.test_end_lease('shop', '" + key + "')");
    }

    static int records(String condition) {
        return count("idem.idempotency WHERE " + condition);
    }

    static void awaitRecords(int expected, String condition) {
        ApplicationCase.await(() -> records(condition) == expected);
    }

    static String reason() {
        return jdbc.queryForObject("SELECT unknown_reason FROM idem.idempotency", String.class);
    }

    /** It is counted from the claim, so it does not depend on how long the test has taken since. */
    static void assertDelay(Duration expected) {
        long minutes = jdbc.queryForObject(
            "SELECT floor(extract(epoch FROM lease_expires_at - claimed_at) / 60) FROM idem.idempotency", Long.class);
        assertEquals(expected.toMinutes(), minutes, 1);
    }

    /** Until a worker has begun this many further transactions. */
    void awaitLooks(int looks) {
        var seen = new AtomicInteger();
        observer = event -> seen.addAndGet(event.contains("idem_claim_calls") ? 1 : 0);
        ApplicationCase.await(() -> seen.get() >= looks);
    }

    /** Runs the timers early, such as the watchdog's checks. */
    void fireTimersUntil(BooleanSupplier condition) {
        ApplicationCase.await(() -> {
            for (Runnable timer : List.copyOf(timers)) {
                if (timers.remove(timer)) {
                    timer.run();
                }
            }
            return condition.getAsBoolean();
        });
    }

    static void assertContains(String text, String part) {
        assertTrue(text.contains(part), text);
    }

    static void asOwner(String script) throws SQLException {
        TestDatabase.execute(TestDatabase.NAME, script);
    }

    static SQLException outage() {
        return new SQLException("the database is away", "08006");
    }

    private final class ObservedPool extends DelegatingDataSource {
        ObservedPool() {
            super(jdbc.getDataSource());
        }

        @Override
        public Connection getConnection() throws SQLException {
            observer.see("connect");
            if (Thread.currentThread().isInterrupted()) {       // as a pool does that has to wait
                throw new SQLException("interrupted during connection acquisition");
            }
            Connection connection = super.getConnection();
            borrowed.incrementAndGet();
            return (Connection) Proxy.newProxyInstance(Connection.class.getClassLoader(),
                new Class<?>[] {Connection.class}, (proxy, method, arguments) -> {
                    if ("prepareStatement".equals(method.getName())) {
                        observer.see((String) arguments[0]);
                    }
                    try {
                        Object result = method.invoke(connection, arguments);
                        if ("commit".equals(method.getName())) {
                            observer.see("committed");
                        } else if ("close".equals(method.getName())) {
                            borrowed.decrementAndGet();
                        }
                        return result;
                    } catch (InvocationTargetException error) {
                        throw error.getCause();
                    }
                });
        }
    }
}
