package idem;

import static java.nio.charset.StandardCharsets.UTF_8;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertTrue;

import com.zaxxer.hikari.HikariDataSource;
import java.io.IOException;
import java.nio.file.Path;
import java.sql.SQLException;
import java.util.List;
import java.util.Map;
import java.util.UUID;
import java.util.function.BooleanSupplier;
import org.apache.kafka.clients.consumer.ConsumerRecord;
import org.junit.jupiter.api.AfterAll;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.BeforeAll;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.io.TempDir;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.CsvSource;
import org.junit.jupiter.params.provider.EnumSource;
import org.springframework.beans.BeanUtils;
import org.springframework.context.SmartLifecycle;
import org.springframework.core.io.ClassPathResource;
import org.springframework.jdbc.core.JdbcTemplate;
import org.springframework.kafka.core.DefaultKafkaConsumerFactory;

/** The recipe for a routing data source, with two tenants that have the same customer, invoice and key. */
class TenantsTest extends OwnConsumerCase {
    /** North always has a schema in the default database. South has one there too, or a database of its own. */
    enum Layout { SCHEMAS, DATABASES }

    enum Remedy { WORKERS, JOB }

    private static final List<String> TENANTS = List.of("north", "south");
    private static final String SECOND_DATABASE = TestDatabase.NAME + "_south";
    private static final String END_LEASES =
        "SELECT idem.test_end_lease(principal_id, idempotency_key) FROM idem.idempotency";

    private static Class<? extends TenantShop> recipe;
    private static HikariDataSource fallback;
    private static HikariDataSource north;
    private static Map<Layout, HikariDataSource> south;

    private TenantShop shop;

    @BeforeAll
    static void createTenants(@TempDir Path folder) throws IOException, SQLException, ClassNotFoundException {
        recipe = TenantShop.compile(folder);
        CallCase.asOwner("CREATE DATABASE " + SECOND_DATABASE + " TEMPLATE template0 ENCODING 'UTF8'");
        TestDatabase.execute(SECOND_DATABASE, new ClassPathResource("idem/idem-plain.sql").getContentAsString(UTF_8));
        TestDatabase.execute(SECOND_DATABASE, """
            SELECT idem.mark_for_tests();
            SELECT idem.grant_rights(kind, '%1$s') FROM unnest(ARRAY['application', 'consumer', 'operator']) AS kind;
            GRANT SELECT ON idem.idempotency TO %1$s""".formatted(TestDatabase.NAME));
        fallback = createSchema(TestDatabase.NAME, "tenant_default");
        north = createSchema(TestDatabase.NAME, "tenant_north");
        south = Map.of(Layout.SCHEMAS, createSchema(TestDatabase.NAME, "tenant_south"),
            Layout.DATABASES, createSchema(SECOND_DATABASE, "tenant_south"));
    }

    @AfterAll
    static void dropTenants() throws SQLException {
        if (south != null) {
            fallback.close();
            north.close();
            south.values().forEach(HikariDataSource::close);
        }
        CallCase.asOwner("DROP SCHEMA IF EXISTS tenant_default, tenant_north, tenant_south CASCADE");
        CallCase.asOwner("SELECT pg_terminate_backend(pid, 60000) FROM pg_stat_activity "
            + "WHERE datname = '" + SECOND_DATABASE + "' AND usename = '" + TestDatabase.NAME + "'");
        CallCase.asOwner("DROP DATABASE IF EXISTS " + SECOND_DATABASE);
    }

    @AfterEach
    void closeShop() {
        stopConsumers();
        shop.idem.close();
    }

    @ParameterizedTest
    @CsvSource({"SCHEMAS, WORKERS", "SCHEMAS, JOB", "DATABASES, WORKERS", "DATABASES, JOB"})
    void scheduledCallsAndRecoveredPaymentsAreSettledInTheirTenants(Layout layout, Remedy remedy) {
        open(layout);
        leavePaymentsOpen();
        schedulePayments();
        runUntil("COMPLETED", remedy);
        assertEquals(List.of("PAID PAID", "PAID PAID"), payments());
        assertEquals(4, shop.charges.size());
    }

    @ParameterizedTest
    @CsvSource({"SCHEMAS, WORKERS", "SCHEMAS, JOB", "DATABASES, WORKERS", "DATABASES, JOB"})
    void anUnknownPaymentIsMarkedAndReconciledInItsTenant(Layout layout, Remedy remedy) throws SQLException {
        open(layout);
        leavePaymentsOpen();
        for (String database : List.of(TestDatabase.NAME, SECOND_DATABASE)) {
            TestDatabase.execute(database, "UPDATE idem.idempotency SET dedup_until = now()");
        }
        shop.answer = null;
        runUntil("UNKNOWN", remedy);
        assertEquals(List.of("UNKNOWN", "UNKNOWN"), payments());

        shop.answer = "PAID";
        runUntil("COMPLETED", remedy);
        assertEquals(List.of("PAID", "PAID"), payments());
    }

    @Test
    void unknownLeavesASettledRowAlone() throws SQLException {
        open(Layout.SCHEMAS);
        leavePaymentsOpen();
        jdbc.execute("UPDATE tenant_north.payments SET state = 'PAID'");
        TestDatabase.execute(TestDatabase.NAME, "UPDATE idem.idempotency SET dedup_until = now()");
        shop.answer = null;
        runUntil("UNKNOWN", Remedy.JOB);
        assertEquals(List.of("PAID", "UNKNOWN"), payments());
    }

    @Test
    void aWorkerOnTheRoutingDataSourceSettlesInTheDefaultSchemaAndMissesOtherDatabases() {
        open(Layout.DATABASES);
        schedulePaymentsOfOneOperation();
        String log = logOf(() -> workUntil(List.of(shop.callOf("all").work(1)),
            () -> records().get(0).equals("COMPLETED")));
        shop.callOf("all").recover();   // as a further look of that worker
        assertEquals(List.of("COMPLETED", "IN_PROGRESS"), records());
        assertEquals(List.of("PENDING", "PENDING"), payments());
        assertTrue(log.contains("is PAID, but its row was not found"), log);
    }

    @ParameterizedTest
    @CsvSource({"SCHEMAS, PENDING", "DATABASES, PAID"})
    void oneOperationNameIsEnoughOnlyWithADatabaseForEachTenant(Layout layout, String stateInSouth) {
        open(layout);
        schedulePaymentsOfOneOperation();
        TENANTS.forEach(tenant -> shop.runAs(tenant, shop.callOf("all")::recover));
        assertEquals(List.of("COMPLETED", "COMPLETED"), records());
        assertEquals(List.of("PAID", stateInSouth), payments());
    }

    @Test
    void theJobGoesOnAfterOneTenantHasFailed() {
        open(Layout.SCHEMAS);
        schedulePayments();
        jdbc.execute("ALTER TABLE tenant_north.payments RENAME TO missing");
        try {
            shop.runJobs();
        } finally {
            jdbc.execute("ALTER TABLE tenant_north.missing RENAME TO payments");
        }
        assertEquals(List.of("PENDING", "PAID"), payments());
    }

    @ParameterizedTest
    @EnumSource
    void theConsumersApplyEventsAndRequeuedDeadLettersInTheirTenants(Layout layout) {
        open(layout);
        startConsumers();
        publish(orderPlaced("north", 0), orderPlaced("south", 1), orderPlaced("north", 2));
        awaitOffsets(3L, 3L, 3L);
        assertEquals(List.of("2", "1"), points());

        shop.isBroken = true;
        publish(orderPlaced("north", 3), orderPlaced("south", 4));
        awaitOffsets(5L, 5L, 5L);
        requeueAndApply(() -> { });
        assertEquals(List.of("3", "2"), points());
    }

    @Test
    void aTenantWithAnErrorSkipsNoRecordAndHoldsUpNoOther() {
        open(Layout.DATABASES);
        var inSouth = new JdbcTemplate(shop.poolOf("south"));
        inSouth.execute("ALTER TABLE wallets RENAME TO hidden");
        try {
            startConsumers();
            awaitLog(() -> publish(orderPlaced("north", 0), orderPlaced("south", 1), orderPlaced("north", 2)),
                "42P01.*waiting for a repair");
            awaitOffsets(3L, 1L, 3L);
        } finally {
            inSouth.execute("ALTER TABLE hidden RENAME TO wallets");
        }
        awaitOffsets(3L, 3L, 3L);
        assertEquals(List.of("2", "1"), points());
    }

    @Test
    void aRecordWithoutATenantIsADeadLetterInTheDefaultDatabaseAndHoldsUpNoOther() {
        open(Layout.DATABASES);
        startConsumers();
        var records = List.of(orderPlaced("north", 0), orderPlaced("north", 1), orderPlaced("south", 2));
        records.get(0).headers().remove("tenant");
        records.get(1).headers().remove("tenant").add("tenant", null);
        clients.forEach(client -> client.receive(records));
        awaitOffsets(3L, 3L, 3L);
        assertEquals(List.of("0", "1"), points());
        assertEquals(2, count("idem.dead_letter WHERE error LIKE '%no tenant%' AND value = '42'"));
    }

    @ParameterizedTest
    @CsvSource({"SCHEMAS, false, 2, 0", "SCHEMAS, true, 1, 1", "DATABASES, false, 1, 1"})
    void oneConsumerNameInASharedDatabaseNeedsAnEffectThatSetsThePath(Layout layout, boolean setsPath,
            String pointsInNorth, String pointsInSouth) {
        open(layout);
        Inbox inbox = shop.idem.inbox("loyalty", message -> {
            if (setsPath) {
                shop.db.execute("SET LOCAL search_path = tenant_" + text(message.header("tenant")) + ", public");
            }
            shop.addPoint(shop.db, message);
        });
        shop.isBroken = true;
        TENANTS.forEach(tenant -> shop.runAs(tenant, () -> inbox.handle(Message.from(orderPlaced(tenant, 0)))));
        // On a slow machine, one call may apply only one dead letter.
        requeueAndApply(() -> List.of("north", "north", "south")
            .forEach(tenant -> shop.runAs(tenant, inbox::handleRequeued)));
        assertEquals(List.of(pointsInNorth, pointsInSouth), points());
    }

    private static HikariDataSource createSchema(String database, String schema) throws SQLException {
        TestDatabase.execute(database, "CREATE SCHEMA " + schema + " AUTHORIZATION " + TestDatabase.NAME
            + " CREATE TABLE payments (payment_id uuid PRIMARY KEY, state text)"
            + " CREATE TABLE wallets (customer bigint, points integer)");
        var pool = new HikariDataSource();
        pool.setJdbcUrl(TestDatabase.url().replace(TestDatabase.NAME, database)
            + "?currentSchema=" + schema + ",public");
        pool.setUsername(TestDatabase.NAME);
        pool.setPassword(TestDatabase.PASSWORD);
        pool.setMinimumIdle(0);
        pool.setMaximumPoolSize(4);
        return pool;
    }

    /** Those of north, of south, and of records without a tenant, each with Kafka's mock in place of its client. */
    private void startConsumers() {
        var kafka = new DefaultKafkaConsumerFactory<>(Map.of());
        TENANTS.forEach(tenant -> consume(shop.consumerOf(tenant, shop.poolOf(tenant), kafka).inbox(), 1, 1));
        consume(shop.consumerWithoutTenant(kafka).inbox(), 1, 1);
    }

    @SafeVarargs
    private void publish(ConsumerRecord<byte[], byte[]>... records) {
        for (ConsumerRecord<byte[], byte[]> record : records) {
            clients.forEach(client -> client.receive(List.of(record)));
        }
    }

    private void awaitOffsets(Long... expected) {
        await(() -> clients.stream().map(client -> client.commits.get(FIRST))
            .map(committed -> committed == null ? 0 : committed.offset()).toList().equals(List.of(expected)));
    }

    private static ConsumerRecord<byte[], byte[]> orderPlaced(String tenant, long offset) {
        var record = new ConsumerRecord<byte[], byte[]>("paid", 0, offset, null, "42".getBytes(UTF_8));
        Map.of("ce_id", UUID.randomUUID().toString(), "ce_type", "order-placed", "tenant", tenant)
            .forEach((name, value) -> record.headers().add(name, value.getBytes(UTF_8)));
        return record;
    }

    private static void workUntil(List<SmartLifecycle> workers, BooleanSupplier isDone) {
        workers.forEach(SmartLifecycle::start);
        try {
            await(isDone);
        } finally {
            workers.forEach(SmartLifecycle::stop);
        }
    }

    private void open(Layout layout) {
        shop = BeanUtils.instantiateClass(recipe);
        shop.route(fallback, Map.of("north", north, "south", south.get(layout)));
        executeInEach("SELECT idem.test_reset(); TRUNCATE payments, wallets; INSERT INTO wallets VALUES (42, 0)");
    }

    private void schedulePayments() {
        TENANTS.forEach(tenant -> shop.schedule(tenant, shop.callOf(tenant)));
    }

    private void schedulePaymentsOfOneOperation() {
        TENANTS.forEach(tenant -> shop.schedule(tenant, shop.callOf("all")));
    }

    private void leavePaymentsOpen() {
        shop.answer = null;
        TENANTS.forEach(tenant ->
            shop.runAs(tenant, () -> shop.callOf(tenant).run(tenant + ":42", "key", BODY, shop.context())));
        assertEquals(List.of("PENDING", "PENDING"), payments());
        executeInEach(END_LEASES);
        shop.answer = "PAID";
    }

    private void runUntil(String state, Remedy remedy) {
        BooleanSupplier isDone = () -> records().equals(List.of(state, state));
        if (remedy == Remedy.WORKERS) {
            workUntil(TENANTS.stream().map(tenant -> shop.workerOf(tenant, shop.poolOf(tenant))).toList(), isDone);
        } else {
            repeatUntil(shop::runJobs, isDone);
        }
    }

    private void requeueAndApply(Runnable job) {
        shop.isBroken = false;
        executeInEach("SELECT inbox_requeue(consumer, topic => 'paid') "
            + "FROM idem.open_letters WHERE state = 'dead' GROUP BY consumer");
        repeatUntil(job, () -> queryEach("SELECT count(*) FROM idem.open_letters").equals(List.of("0", "0")));
    }

    private static void repeatUntil(Runnable job, BooleanSupplier isDone) {
        await(() -> {
            job.run();
            return isDone.getAsBoolean();
        });
    }

    private List<String> records() {
        return queryEach("SELECT string_agg(DISTINCT state, ' ') FROM idem.idempotency");
    }

    private List<String> payments() {
        return queryEach("SELECT string_agg(state, ' ') FROM payments");
    }

    private List<String> points() {
        return queryEach("SELECT points FROM wallets");
    }

    private List<String> queryEach(String query) {
        return TENANTS.stream()
            .map(tenant -> new JdbcTemplate(shop.poolOf(tenant)).queryForObject(query, String.class)).toList();
    }

    private void executeInEach(String script) {
        TENANTS.forEach(tenant -> new JdbcTemplate(shop.poolOf(tenant)).execute(script));
    }
}
