package idem;

import static java.nio.charset.StandardCharsets.UTF_8;
import static org.junit.jupiter.api.Assertions.assertEquals;

import idem.conformance.Effect;
import idem.internal.common.Json;
import jakarta.persistence.EntityManager;
import java.time.Duration;
import java.util.ArrayList;
import java.util.EnumSet;
import java.util.List;
import java.util.Random;
import java.util.Set;
import java.util.UUID;
import org.junit.jupiter.api.Test;
import org.springframework.jdbc.datasource.DriverManagerDataSource;
import org.springframework.transaction.support.TransactionSynchronization;
import org.springframework.transaction.support.TransactionSynchronizationManager;

/** Batches, and a call from a listener. test/t/inbox/consumers.pl has consume on Kafka. */
class BatchTest extends DatabaseCase {
    private static final int SEEDS = 20;
    private static final List<String> KINDS = List.of("good", "good", "good", "other", "invalid", "rollback", "no id");
    private static final String STATE = """
        SELECT (ARRAY(SELECT ref FROM effect ORDER BY callback::integer),
            ARRAY(SELECT event_id FROM idem.inbox ORDER BY 1),
            ARRAY(SELECT (event_id, kafka_offset, attempts) FROM idem.dead_letter ORDER BY 1))::text""";

    record Refund(int cents) { }

    @Test
    void aBatchEndsAsHandleOnEachMessageDoes() {
        Inbox inbox = idem.inbox("wallet", BatchTest::effect).eventType("paid").ignoredTypes("other").maxAttempts(1);
        Set<Inbox.Outcome> seen = EnumSet.noneOf(Inbox.Outcome.class);
        for (int seed = 0; seed < SEEDS; seed++) {
            List<Message> messages = randomMessages(seed);
            empty();
            List<Inbox.Outcome> alone = messages.stream().map(one -> inbox.handleBatch(List.of(one)).get(0)).toList();
            String expected = jdbc.queryForObject(STATE, String.class);
            empty();
            assertEquals(alone, inbox.handleBatch(messages), "seed " + seed);
            assertEquals(expected, jdbc.queryForObject(STATE, String.class), "seed " + seed);
            seen.addAll(alone);
        }
        assertEquals(EnumSet.allOf(Inbox.Outcome.class), seen);
    }

    @Test
    void itIsOneTransactionInWhichNoEffectFindsTheEntitiesOfAnother() {
        var id = new UUID(0, 1);
        jdbc.update("INSERT INTO effect VALUES (?, '', '')", id);
        idem.inbox("wallet", message -> {
            jdbc.update("UPDATE effect SET ref = ref || 's'");
            spring.getBean(EntityManager.class).find(Effect.class, id).append("j");
        }).handleBatch(List.of(message(0, "a", "good"), message(1, "b", "good")));
        assertEquals("sjsj", jdbc.queryForObject("SELECT ref FROM effect", String.class));
        assertEquals(1, count("(SELECT DISTINCT xmin::text FROM idem.inbox) AS transactions"));
    }

    /** Spring keeps the two in a hash map, so each takes a turn as the inbox's. */
    @Test
    void itStaysOneTransactionWhenEffectsReadASecondPersistenceUnit() {
        var other = new DriverManagerDataSource(TestDatabase.url(), TestDatabase.NAME, TestDatabase.PASSWORD);
        try (var first = new PersistenceUnit(jdbc.getDataSource(), null);
                var second = new PersistenceUnit(other, null)) {
            for (PersistenceUnit own : List.of(first, second)) {
                empty();
                own.idem.inbox("wallet", message -> {
                    first.entities.find(Effect.class, new UUID(0, 1));
                    second.entities.find(Effect.class, new UUID(0, 1));
                }).handleBatch(List.of(message(0, "a", "good"), message(1, "b", "good")));
                assertEquals(2, count("idem.inbox"));
                assertEquals(1, count("(SELECT DISTINCT xmin::text FROM idem.inbox) AS transactions"));
            }
        }
    }

    @Test
    void aHookThatFailsCancelsOnlyTheLaterHooksOfItsMessage() {
        List<String> ran = new ArrayList<>();
        idem.inbox("wallet", message -> {
            for (String hook : List.of("first", "second")) {
                TransactionSynchronizationManager.registerSynchronization(new TransactionSynchronization() {
                    @Override
                    public void afterCommit() {
                        ran.add(hook + message.offset());
                        if (message.offset() == 0) {
                            throw new IllegalStateException();
                        }
                    }
                });
            }
        }).handleBatch(List.of(message(0, "a", "good"), message(1, "b", "good")));
        assertEquals(List.of("first0", "first1", "second1"), ran);
        assertEquals(2, count("idem.inbox"));
    }

    @Test
    void aRefundThatAnEffectSchedulesIsSentOnce() {
        List<Object> sent = new ArrayList<>();
        var refunds = idem.call("refund", Refund.class).namespace("test").timeout(Duration.ofMinutes(5))
            .send((attempt, left) -> sent.add(attempt.context().cents()))
            .build();
        Inbox inbox = idem.inbox("refunds", message ->
            refunds.schedule("refunds", "order-1", Json.read(new String(message.value(), UTF_8), Refund.class)));
        for (int delivery = 0; delivery < 2; delivery++) {
            inbox.handle(message(delivery, "cancelled", "{\"cents\": 5}"));
            refunds.recover();
        }
        assertEquals(List.of(5), sent);
    }

    private static List<Message> randomMessages(int seed) {
        var draw = new Random(seed);
        List<String> kinds = seed % 2 == 0 ? KINDS.subList(0, KINDS.indexOf("invalid")) : KINDS;
        List<Message> messages = new ArrayList<>();
        for (int offset = 0; offset < seed % KINDS.size() + 2; offset++) {
            String kind = kinds.get(draw.nextInt(kinds.size()));
            messages.add(message(offset, "no id".equals(kind) ? null : "e" + draw.nextInt(KINDS.size()), kind));
        }
        return messages;
    }

    private static Message message(int offset, String id, String value) {
        return new Message("t", 0, offset, id == null ? null : id.getBytes(UTF_8), null, value.getBytes(UTF_8),
            List.of("ce_type".getBytes(UTF_8), ("other".equals(value) ? value : "paid").getBytes(UTF_8)));
    }

    private static void effect(Message message) {
        String value = new String(message.value(), UTF_8);
        jdbc.update("INSERT INTO effect SELECT gen_random_uuid(), count(*), ? FROM effect",
            "good".equals(value) ? String.valueOf(message.offset()) : value);
        if ("rollback".equals(value)) {
            jdbc.execute("ROLLBACK");
        }
    }
}
