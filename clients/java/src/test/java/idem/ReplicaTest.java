package idem;

import static org.junit.jupiter.api.Assertions.assertEquals;

import com.zaxxer.hikari.HikariDataSource;
import java.util.List;
import java.util.Map;
import java.util.function.Supplier;
import javax.sql.DataSource;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.CsvSource;
import org.springframework.jdbc.core.JdbcTemplate;
import org.springframework.jdbc.datasource.LazyConnectionDataSourceProxy;
import org.springframework.jdbc.datasource.lookup.AbstractRoutingDataSource;
import org.springframework.jdbc.support.JdbcTransactionManager;
import org.springframework.transaction.TransactionDefinition;
import org.springframework.transaction.support.TransactionSynchronizationManager;
import org.springframework.transaction.support.TransactionTemplate;

/** A call whose send and settle read through a second pool, when the sessions of both pools end during send. */
class ReplicaTest extends CallCase {
    enum Setup { SECOND_DATA_SOURCE, READ_ONLY_DATA_SOURCE, ROUTING }

    private final HikariDataSource primary = poolNamed("primary");
    private final HikariDataSource replica = poolNamed("replica");

    @AfterEach
    void closePools() {
        primary.close();
        replica.close();
    }

    @ParameterizedTest
    @CsvSource({"SECOND_DATA_SOURCE, run", "SECOND_DATA_SOURCE, work", "READ_ONLY_DATA_SOURCE, run",
        "READ_ONLY_DATA_SOURCE, work", "ROUTING, run", "ROUTING, work"})
    void theAnswerIsStored(Setup setup, String method) {
        DataSource source = sourceOf(setup);
        var transactions = new JdbcTransactionManager(source);
        var db = new JdbcTemplate(source);
        var readOnly = new TransactionTemplate(transactions);
        readOnly.setReadOnly(true);
        readOnly.setPropagationBehavior(TransactionDefinition.PROPAGATION_REQUIRES_NEW);
        Supplier<String> read = setup == Setup.SECOND_DATA_SOURCE
            ? () -> poolOf(new JdbcTemplate(replica)) : () -> readOnly.execute(status -> poolOf(db));

        try (Idem database = new Idem(source, transactions)) {
            Call<Object, Boolean> call = database.call("sms", Object.class).namespace(null).timeout(HOUR)
                .prepare(attempt -> { })
                .send((attempt, left) -> {
                    sent.add(read.get());
                    jdbc.execute("SELECT pg_terminate_backend(pid, 60000) FROM pg_stat_activity"
                        + " WHERE usename = current_user AND application_name IN ('primary', 'replica')");
                    return true;
                })
                .respond((attempt, result) -> CREATED)
                .settle((attempt, result) ->
                    db.update("INSERT INTO effect VALUES (?, ?, '')", attempt.resourceId(), read.get()))
                .unknown(id -> { })
                .build();
            if ("run".equals(method)) {
                assertEquals(201, call.run("shop", "a", BODY, null).status());
            } else {
                schedule("a");
                call.work(1).start();
            }
            awaitRecords(1, COMPLETED);
        }
        assertEquals(List.of("replica"), sent);
        assertEquals(List.of("replica"), jdbc.query("TABLE effect", (row, n) -> row.getString(2)));
    }

    private DataSource sourceOf(Setup setup) {
        return switch (setup) {
            case SECOND_DATA_SOURCE -> primary;
            case READ_ONLY_DATA_SOURCE -> {
                var lazy = new LazyConnectionDataSourceProxy(primary);
                lazy.setReadOnlyDataSource(replica);
                yield lazy;
            }
            case ROUTING -> {
                var routing = new AbstractRoutingDataSource() {
                    @Override
                    protected Object determineCurrentLookupKey() {
                        return TransactionSynchronizationManager.isCurrentTransactionReadOnly();
                    }
                };
                routing.setTargetDataSources(Map.of(false, primary, true, replica));
                routing.afterPropertiesSet();
                yield new LazyConnectionDataSourceProxy(routing);
            }
        };
    }

    private static String poolOf(JdbcTemplate db) {
        return db.queryForObject("SHOW application_name", String.class);
    }

    private static HikariDataSource poolNamed(String name) {
        var named = new HikariDataSource();
        named.setJdbcUrl(TestDatabase.url() + "?ApplicationName=" + name);
        named.setUsername(TestDatabase.NAME);
        named.setPassword(TestDatabase.PASSWORD);
        named.setMaximumPoolSize(2);
        return named;
    }
}
