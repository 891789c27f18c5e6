package idem;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertThrows;

import com.zaxxer.hikari.HikariDataSource;
import idem.internal.transactions.Transaction;
import io.micrometer.core.instrument.MeterRegistry;
import io.micrometer.core.instrument.binder.MeterBinder;
import io.micrometer.core.instrument.simple.SimpleMeterRegistry;
import jakarta.persistence.Entity;
import jakarta.persistence.GeneratedValue;
import jakarta.persistence.GenerationType;
import jakarta.persistence.Id;
import java.sql.Connection;
import java.sql.SQLException;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import javax.sql.DataSource;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.ValueSource;
import org.springframework.boot.autoconfigure.ImportAutoConfiguration;
import org.springframework.boot.jdbc.autoconfigure.DataSourceAutoConfiguration;
import org.springframework.boot.jdbc.autoconfigure.DataSourceTransactionManagerAutoConfiguration;
import org.springframework.boot.jdbc.autoconfigure.metrics.DataSourcePoolMetricsAutoConfiguration;
import org.springframework.core.env.MapPropertySource;
import org.springframework.jdbc.core.JdbcTemplate;
import org.springframework.jdbc.datasource.DelegatingDataSource;
import org.springframework.jdbc.datasource.TransactionAwareDataSourceProxy;
import org.springframework.jdbc.support.JdbcTransactionManager;
import org.springframework.orm.jpa.JpaTransactionManager;
import org.springframework.orm.jpa.LocalContainerEntityManagerFactoryBean;
import org.springframework.orm.jpa.SharedEntityManagerCreator;
import org.springframework.orm.jpa.persistenceunit.PersistenceManagedTypes;
import org.springframework.orm.jpa.vendor.HibernateJpaVendorAdapter;
import org.springframework.transaction.PlatformTransactionManager;
import org.springframework.transaction.TransactionDefinition;
import org.springframework.transaction.support.TransactionTemplate;

/** A callback gets no second connection from its pool, since a retry would repeat what it writes there. */
class SecondConnectionTest extends OwnConsumerCase {
    private static final String ADVICE = "gives a callback a second connection";

    private final Map<String, Object> properties = new HashMap<>(Map.of("spring.datasource.url", TestDatabase.url(),
        "spring.datasource.username", TestDatabase.NAME, "spring.datasource.password", TestDatabase.PASSWORD,
        "spring.datasource.hikari.maximum-pool-size", 3));

    @ImportAutoConfiguration({DataSourceAutoConfiguration.class, DataSourceTransactionManagerAutoConfiguration.class,
        DataSourcePoolMetricsAutoConfiguration.class, IdemAutoConfiguration.class})
    static class Application { }

    @Entity(name = "ticket")
    static class Ticket {
        @Id
        @GeneratedValue(strategy = GenerationType.TABLE)
        long id;
    }

    @ParameterizedTest
    @ValueSource(strings = {"eager", "lazy"})
    void aRequestFailsBeforeItWritesEvenIfItCatchesTheError(String connectionFetch) {
        properties.put("spring.datasource.connection-fetch", connectionFetch);
        launch();
        assertRefused(ADVICE, () -> once(() -> assertRefused(ADVICE, () -> writeThrough(pool()))));
        assertEquals(List.of(0, 0), List.of(count("effect"), count("idem.idempotency")));
    }

    @Test
    void soItDoesWithJpa() {
        assertRefused(ADVICE, () -> idem.once("order", 1, "k", BODY, id -> {
            writeThrough(spring.getBean(DataSource.class));
            return CREATED;
        }));
    }

    @Test
    void andForThePoolBehindAnotherBean() {
        DataSource inner = spring.getBean(DataSource.class);
        var outer = new DelegatingDataSource(inner);
        try (var wrapped = new Idem(outer, new JdbcTransactionManager(outer))) {
            assertRefused(ADVICE, () -> wrapped.once("order", 1, "k", BODY, id -> {
                writeThrough(inner);
                return CREATED;
            }));
        }
    }

    @Test
    void whatJoinsOrIsDeliberatePasses() {
        launch();
        var apart = new TransactionTemplate(application.getBean(PlatformTransactionManager.class));
        apart.setPropagationBehavior(TransactionDefinition.PROPAGATION_REQUIRES_NEW);
        assertThrows(NumberFormatException.class, () -> once(() -> {
            writeThrough(new TransactionAwareDataSourceProxy(pool()));
            new JdbcTemplate(pool().unwrap(HikariDataSource.class)).execute(insert("joined"));
            apart.executeWithoutResult(_ -> new JdbcTemplate(pool()).execute(insert("apart")));
            new JdbcTemplate(spring.getBean(DataSource.class)).execute((Connection other) -> other.isValid(0));
            Integer.parseInt("rolls back");
        }));
        awaitEffects("write apart");
    }

    @Test
    void outsideACallbackNothingIsRefused() throws SQLException {
        launch();
        writeThrough(pool());
        awaitEffects("write raw");
    }

    @Test
    void hibernatesTableOfIdsPasses() {
        var factory = new LocalContainerEntityManagerFactoryBean();
        factory.setJpaVendorAdapter(new HibernateJpaVendorAdapter());
        factory.setDataSource(spring.getBean(DataSource.class));
        factory.setManagedTypes(PersistenceManagedTypes.of(Ticket.class.getName()));
        factory.getJpaPropertyMap().put("hibernate.hbm2ddl.auto", "create-drop");
        factory.afterPropertiesSet();
        try (var withJpa = new Idem(factory.getDataSource(), new JpaTransactionManager(factory.getObject()))) {
            withJpa.once("order", 1, "k", BODY, id -> {
                SharedEntityManagerCreator.createSharedEntityManager(factory.getObject()).persist(new Ticket());
                return CREATED;
            });
            assertEquals(1, count("ticket"));
        } finally {
            factory.destroy();
        }
    }

    @Test
    void withoutStrictOnlyAConsumerIsRefused() throws Exception {
        properties.put("idem.strict", false);
        launch();
        once(() -> writeThrough(pool()));
        Inbox inbox = application.getBean(Idem.class).inbox("wallet", message -> writeThrough(pool()));
        inbox.handle(MESSAGE);
        awaitLog(() -> consume(inbox, 1, 1).receive(FIRST, 0, "a"), ADVICE + ".*waiting for a repair");
        stopConsumers();
        assertEquals(List.of(2, 0), List.of(count("effect"), count("idem.dead_letter")));
    }

    @ParameterizedTest
    @ValueSource(strings = {"eager", "lazy"})
    void thePoolKeepsItsMetrics(String connectionFetch) throws Exception {
        properties.put("spring.datasource.connection-fetch", connectionFetch);
        MeterRegistry meters = new SimpleMeterRegistry();
        application.registerBean(MeterRegistry.class, () -> meters);
        launch();
        once(() -> { });
        application.getBeansOfType(MeterBinder.class).values().forEach(binder -> binder.bindTo(meters));
        application.getBean(Idem.class).once("order", 1, "other", BODY, id -> {
            assertEquals(1, meters.get("jdbc.connections.active").gauge().value());
            return CREATED;
        });
        assertEquals(3, meters.get("jdbc.connections.max").gauge().value());
        assertEquals(1, meters.get("hikaricp.connections.acquire").timer().count());
    }

    @Test
    void theBeanCanStillBeInjectedAsThePoolWithItsSettings() {
        launch();
        assertEquals(3, application.getBean(HikariDataSource.class).getMaximumPoolSize());
    }

    private void launch() {
        application.getEnvironment().getPropertySources().addFirst(new MapPropertySource("test", properties));
        application.register(Application.class);
        application.refresh();
    }

    private DataSource pool() {
        return application.getBean(DataSource.class);
    }

    private void once(Transaction.Step work) throws Exception {
        application.getBean(Idem.class).once("order", 1, "k", BODY, id -> {
            work.run();
            return CREATED;
        });
    }

    private static void writeThrough(DataSource source) throws SQLException {
        try (Connection connection = source.getConnection(); var statement = connection.createStatement()) {
            statement.execute(insert("raw"));
        }
    }

    private static String insert(String ref) {
        return "INSERT INTO effect VALUES (gen_random_uuid(), 'write', '" + ref + "')";
    }
}
