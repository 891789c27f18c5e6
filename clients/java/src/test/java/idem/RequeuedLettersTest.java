package idem;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertTrue;

import java.io.ByteArrayOutputStream;
import java.sql.SQLException;
import java.util.List;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.atomic.AtomicBoolean;
import org.apache.kafka.clients.consumer.ConsumerRecord;
import org.apache.kafka.common.serialization.IntegerDeserializer;
import org.apache.kafka.common.serialization.StringDeserializer;
import org.junit.jupiter.api.Test;
import org.springframework.kafka.annotation.KafkaListener;
import org.springframework.kafka.listener.ContainerProperties;
import org.springframework.kafka.support.Acknowledgment;
import org.springframework.kafka.support.serializer.ErrorHandlingDeserializer;
import org.springframework.transaction.support.TransactionSynchronizationManager;

/** A requeued letter is a redelivery. Unless a test sends a record, the topics have been quiet since the start. */
class RequeuedLettersTest extends ContainerCase {
    record Acknowledging(Idem idem) {
        @KafkaListener(id = "wallet", topics = "paid")
        void listen(ConsumerRecord<Integer, String> record, Acknowledgment acknowledgment) {
            String parsed = record.value() + (record.key() + 1);
            idem.inbox("wallet", message -> write("parsed", parsed))
                .consume(event(record.topic(), record.offset(), record.value()));
            acknowledgment.acknowledge();
        }
    }

    record WithAudit(Inbox inbox) {
        @KafkaListener(id = "wallet", topics = "paid", autoStartup = "false")
        void listen(ConsumerRecord<byte[], byte[]> record) {
            inbox.consume(record);
        }

        @KafkaListener(id = "audit", topics = "paid")
        void audit(ConsumerRecord<byte[], byte[]> record) {
            write("audit", text(record.value()));
        }
    }

    @Test
    void inboxesOfOneNameGetOnlyTheLettersOfTheirTopics() {
        startWith(new Paid(inbox("wallet", "credit")), new Refunded(inbox("wallet", "debit")));
        requeue("wallet", "another", 0, "a");
        requeue("wallet", "paid", 1, "p");
        requeue("wallet", "refunded", 2, "r");
        awaitEffects("credit p", "debit r");
        assertEquals(1, letters("requeued"));
    }

    @Test
    void anInboxMadeInTheListenerGetsTheLettersOwnValueAndNoOffsetMoves() {
        settings.put("key.deserializer", IntegerDeserializer.class);
        settings.put("value.deserializer", ErrorHandlingDeserializer.class.getName());
        settings.put(ErrorHandlingDeserializer.VALUE_DESERIALIZER_CLASS, StringDeserializer.class);
        factory.getContainerProperties().setAckMode(ContainerProperties.AckMode.MANUAL_IMMEDIATE);
        startWith(new Acknowledging(own));
        requeue("wallet", "paid", 1, "a");
        requeue("wallet", "paid", 2, "b");
        awaitEffects("parsed a2", "parsed b3");
        application.close();
        assertEquals(0, member("wallet").committedOffset);
        assertEquals(2, letters("applied"));
    }

    @Test
    void ofAListenersInboxesOnlyThatOfTheLettersNameAndTypeAppliesIt() {
        List<Inbox> inboxes = List.of(inbox("mail", "mail"), inbox("wallet", "credit").eventType("p"),
            inbox("wallet", "debit").eventType("r"));
        requeue("wallet", "paid", 0, "unknown");
        requeue("wallet", "paid", 1, "p");
        requeue("wallet", "paid", 2, "r");
        startWith(new Scripted(record -> inboxes.forEach(inbox -> inbox.consume(record))));
        awaitEffects("credit p", "debit r");
        assertEquals(1, letters("requeued"));
    }

    @Test
    void interceptorsSetTheTenantAndWhatIsFilteredOrFailsBlocksNoOther() {
        ThreadLocal<String> tenant = ThreadLocal.withInitial(() -> "default");
        factory.setRecordInterceptor((record, consumer) -> {
            assertFalse(TransactionSynchronizationManager.isActualTransactionActive());
            tenant.set(text(record.headers().lastHeader("ce_type").value()));
            return record;
        });
        factory.setBatchInterceptor((records, consumer) -> {
            tenant.set("batch");
            return records;
        });
        factory.setRecordFilterStrategy(record -> "foreign".equals(tenant.get()));
        Inbox inbox = own.inbox("wallet", message -> write(tenant.get(), text(message.value()))).maxAttempts(1);
        requeue("wallet", "paid", 0, "foreign");
        requeue("wallet", "paid", 1, "invalid");
        requeue("wallet", "paid", 2, "acme");
        requeue("wallet", "refunded", 3, "r");
        String log = logOf(() -> {
            startWith(new Paid(inbox), new Refunded(inbox));
            awaitEffects("acme acme", "batch r");
        });
        assertTrue(log.contains("paid/0/0 stays requeued"), log);
        assertEquals(List.of(1, 1), List.of(letters("requeued"), letters("dead")));
    }

    @Test
    void noLetterReachesAListenerThatIsStoppedPausedOrUnrelated() {
        startWith(new WithAudit(inbox("wallet", "credit")), new Refunded(inbox("clock", "tick")));
        requeue("wallet", "paid", 0, "p");
        letARoundPass();
        container("wallet").pause();
        container("wallet").start();
        letARoundPass();
        assertEquals(1, letters("requeued"));
        container("wallet").resume();
        awaitEffects("credit p");
    }

    @Test
    void norOneThatHoldsNoInbox() {
        requeue("wallet", "paid", 0, "p");
        startWith(new Scripted(record -> write("audit", "")), new Paid(inbox("wallet", "credit")));
        awaitEffects("credit p");
    }

    @Test
    void nothingIsTakenBesideHandleRequeued() {
        Inbox inbox = inbox("wallet", "credit");
        startWith(new Paid(inbox), new Refunded(inbox("clock", "tick")));
        inbox.handleRequeued();
        member("paid").receive(List.of(event("paid", 0, "a")));
        awaitEffects("credit a");
        requeue("wallet", "paid", 1, "b");
        letARoundPass();
        assertEquals(1, letters("requeued"));
        inbox.handleRequeued();
        awaitEffects("credit a", "credit b");
    }

    @Test
    void aListenerWithOneThreadGetsNoLetterWhileItHasARecord() {
        var mayReturn = new AtomicBoolean();
        Inbox inbox = inbox("wallet", "credit");
        startWith(new Refunded(inbox("clock", "tick")), new Scripted(record -> {
            inbox.consume(record);
            await(mayReturn::get);
        }));
        member("wallet").receive(List.of(event("paid", 0, "a")));
        awaitEffects("credit a");
        requeue("wallet", "paid", 1, "b");
        letARoundPass();
        int waiting = letters("requeued");
        mayReturn.set(true);
        assertEquals(1, waiting);
        awaitEffects("credit a", "credit b");
    }

    @Test
    void aListenerMayWaitForConsumeOnAnotherThread() {
        Inbox inbox = inbox("wallet", "credit");
        startWith(new Scripted(record -> CompletableFuture.runAsync(() -> inbox.consume(record)).join()));
        requeue("wallet", "paid", 0, "p");
        awaitEffects("credit p");
        assertEquals(1, letters("applied"));
    }

    @Test
    void withoutAContainerALetterGoesToTheInboxOfItsTopic() {
        Inbox credit = inbox("wallet", "credit");
        credit.consume(event("paid", 0, "a"));
        credit.consume(event("paid", 2, "a"));
        inbox("wallet", "debit").consume(List.of(event("refunded", 0, "b"), event("refunded", 1, "b")));
        requeue("wallet", "refunded", 2, "d");      // its inbox may have been made for that one batch
        requeue("wallet", "paid", 1, "c");
        awaitEffects("credit a", "credit c", "debit b");
        assertEquals(1, letters("requeued"));
    }

    @Test
    void withOlderGrantsALetterOfAnotherTopicIsPutBack() throws SQLException {
        String right = "EXECUTE ON FUNCTION inbox_take_from(text, text[], bytea[])";
        TestDatabase.execute(TestDatabase.NAME, "REVOKE " + right + " FROM " + TestDatabase.NAME);
        try {
            requeue("wallet", "paid", 0, "p");
            requeue("wallet", "refunded", 1, "r");
            var logSoFar = new ByteArrayOutputStream();
            String log = logOf(logSoFar, () -> {
                startWith(new Paid(inbox("wallet", "credit")), new Refunded(inbox("clock", "tick")));
                awaitEffects("credit p");
                await(() -> text(logSoFar.toByteArray()).contains("idem.grant_rights"));
                letARoundPass();
            });
            assertEquals(1, letters("requeued"));
            assertEquals(1, log.lines().filter(line -> line.contains("idem.grant_rights")).count(), log);
        } finally {
            TestDatabase.execute(TestDatabase.NAME, "GRANT " + right + " TO " + TestDatabase.NAME);
        }
    }
}
