package idem;

import static org.junit.jupiter.api.Assertions.assertEquals;

import idem.internal.inbox.ConsumerMonitors;
import idem.internal.requests.CallPlan;
import idem.internal.requests.WorkLoop;
import idem.internal.requests.Worker;
import java.sql.Connection;
import java.sql.SQLException;
import java.time.Duration;
import java.util.Map;
import java.util.concurrent.atomic.AtomicBoolean;
import java.util.concurrent.atomic.AtomicReference;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.Test;
import org.springframework.boot.health.contributor.Health;
import org.springframework.boot.health.contributor.HealthIndicator;
import org.springframework.context.SmartLifecycle;
import org.springframework.jdbc.datasource.DelegatingDataSource;
import org.springframework.jdbc.support.JdbcTransactionManager;
import org.springframework.kafka.annotation.KafkaListener;
import org.springframework.kafka.core.ConsumerFactory;
import org.springframework.transaction.TransactionDefinition;

/** The health indicator is down only for what a restart can cure. */
class HealthTest extends ListenerCase {
    private static final AtomicReference<String> FAULT = new AtomicReference<>();

    static class Wallet {
        @Idempotent(value = "wallet", types = "7")
        @KafkaListener(id = "wallet", topics = "paid")
        void handle(int cents) {
            suffer();
        }
    }

    @AfterEach
    void repair() throws SQLException {
        FAULT.set(null);
        CallCase.asOwner("UPDATE idem.paused SET reason = 'tests'");
    }

    @Test
    void aListenerThatWaitsOrHasNotStartedIsUp() throws SQLException {
        launch(Wallet.class);
        awaitHealth("UP {consumers={wallet=stopped}, workers={}}");
        CallCase.asOwner("UPDATE idem.paused SET reason = 'restored copy'");
        container("wallet").start();
        awaitHealth("UP {consumers={wallet=waiting_in_copy}, workers={}}");
        repair();
        awaitHealth("UP {consumers={wallet=waiting_for_kafka}, workers={}}");
        container("wallet").stop();
        awaitHealth("UP {consumers={wallet=stopped}, workers={}}");
    }

    @Test
    void aListenerThatHangsOrThatAnErrorHasStoppedIsDown() {
        launch(Wallet.class);
        ConsumerMonitors.of(application.getBean(Idem.class).shared()).slowAfter(Duration.ofMillis(200));
        FAULT.set("hang");
        requeue("wallet", "paid", 0, "7");
        container("wallet").start();
        awaitHealth("DOWN {consumers={wallet=stalled}, workers={}}");
        FAULT.set("error");
        awaitHealth("DOWN {consumers={wallet=failed}, workers={}}");
    }

    @Test
    void aConsumerThatIsABeanCountsToo() {
        FAULT.set("error");
        requeue("mail", "paid", 0, "a");
        application.registerBean(InboxConsumer.class, () -> InboxConsumer.of(own.inbox("mail", message -> suffer()),
            application.getBean(ConsumerFactory.class), "paid"));
        launch();
        awaitHealth("DOWN {consumers={mail=failed}, workers={}}");
    }

    @Test
    void aWorkerThatWaitsOrWasStoppedIsUp() throws SQLException {
        var isDown = new AtomicBoolean();
        var pool = new DelegatingDataSource(dataSource) {
            @Override
            public Connection getConnection() throws SQLException {
                if (isDown.get()) {
                    throw new SQLException("refused", "08001");
                }
                return super.getConnection();
            }
        };
        try (var idem = new Idem(pool, new JdbcTransactionManager(pool))) {
            SmartLifecycle worker = sms(idem).work(1);
            application.registerBean("worker", SmartLifecycle.class, () -> worker);
            launch();
            awaitHealth("UP {consumers={}, workers={sms=working}}");
            isDown.set(true);
            awaitHealth("UP {consumers={}, workers={sms=waiting_for_database}}");
            isDown.set(false);
            CallCase.asOwner("UPDATE idem.paused SET reason = 'restored copy'");
            awaitHealth("UP {consumers={}, workers={sms=waiting_in_copy}}");
            worker.stop();
            awaitHealth("UP {consumers={}, workers={sms=stopped}}");
        }
    }

    @Test
    void aWorkerThatHangsOrThatAnErrorHasStoppedIsDown() {
        Duration hour = Duration.ofHours(1);
        var plan = new CallPlan<Object, Object>("sms", Attempt.withContext(Object.class), null, hour, Duration.ZERO,
            hour, null, (attempt, left) -> suffer(), (attempt, result) -> CREATED, (attempt, result) -> { }, id -> { },
            false, false);
        var impatient = new WorkLoop.Waits(hour, Duration.ofMillis(200));
        application.registerBean("worker", SmartLifecycle.class,
            () -> new Worker("sms", () -> new WorkLoop<>(own.shared(), plan, 2, null, impatient)));
        FAULT.set("hang");
        transactions(TransactionDefinition.PROPAGATION_REQUIRED).execute(_ -> sms(idem).schedule("shop", "a", null));
        launch();
        awaitHealth("DOWN {consumers={}, workers={sms=stalled}}");
        FAULT.set("error");
        awaitHealth("DOWN {consumers={}, workers={sms=failed}}");
    }

    @Test
    void itCanBeTurnedOff() {
        properties.put("management.health.idem.enabled", false);
        launch();
        assertEquals(Map.of(), application.getBeansOfType(HealthIndicator.class));
    }

    private static Call<Object, Boolean> sms(Idem idem) {
        return idem.call("sms", Object.class).namespace(null).timeout(Duration.ofHours(1))
            .send((attempt, left) -> true).build();
    }

    private static boolean suffer() {
        await(() -> !"hang".equals(FAULT.get()));
        if ("error".equals(FAULT.get())) {
            throw new NoClassDefFoundError();
        }
        return true;
    }

    private void awaitHealth(String expected) {
        HealthIndicator indicator = application.getBean("idemHealthIndicator", HealthIndicator.class);
        await(() -> {
            Health health = indicator.health();
            return expected.equals(health.getStatus() + " " + health.getDetails());
        });
    }
}
