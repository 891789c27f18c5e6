package idem;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import java.util.List;
import java.util.Map;
import java.util.concurrent.CountDownLatch;
import org.apache.kafka.clients.consumer.ConsumerRecord;
import org.apache.kafka.common.TopicPartition;
import org.junit.jupiter.api.Test;
import org.springframework.kafka.annotation.KafkaListener;
import org.springframework.kafka.core.ConsumerFactory;
import org.springframework.kafka.listener.ContainerProperties;
import org.springframework.kafka.listener.DefaultErrorHandler;
import org.springframework.kafka.listener.KafkaMessageListenerContainer;
import org.springframework.kafka.listener.MessageListener;
import org.springframework.kafka.support.serializer.ErrorHandlingDeserializer;

/** What a container commits and logs, and how it stops. test/long/inbox/spring_consumers.pl has the same on Kafka. */
class ContainerTest extends ContainerCase {
    record SameGroup(Inbox inbox) {
        @KafkaListener(id = "other", groupId = "paid", topics = "paid", properties = "member=other")
        void listen(ConsumerRecord<byte[], byte[]> record) {
            inbox.consume(record);
        }
    }

    /** Stands for a version of spring-kafka whose private fields have changed. */
    static final class Changed extends KafkaMessageListenerContainer<Object, Object> {
        String recordInterceptor = "of another type";

        Changed(ConsumerFactory<Object, Object> consumers, ContainerProperties properties) {
            super(consumers, properties);
        }
    }

    @Test
    void aContainerWhoseFieldsCannotBeReadStillConsumes() {
        Inbox inbox = inbox("wallet", "credit");
        var properties = new ContainerProperties("paid");
        properties.setGroupId("wallet");
        properties.setMessageListener((MessageListener<Object, Object>) inbox::consume);
        application.registerBean(Changed.class, () -> new Changed(factory.getConsumerFactory(), properties));
        String log = logOf(this::startWith);
        member("wallet").receive(List.of(event("paid", 0, "p")));
        awaitEffects("credit p");
        assertTrue(log.contains("this version of spring-kafka"), log);
    }

    @Test
    void aSecondListenerOfOneGroupAndTopicIsLoggedOnce() {
        Inbox credit = inbox("wallet", "credit");
        startWith(new Paid(credit), new SameGroup(inbox("mail", "mail")), new Scripted(credit::consume));
        String log = logOf(() -> {
            member("paid").receive(List.of(event("paid", 0, "a"), event("paid", 1, "b")));
            member("wallet").receive(List.of(event("paid", 0, "c")));
            awaitEffects("credit a", "credit b", "credit c");
        });
        assertEquals(1, log.lines().filter(line -> line.contains("each misses events")).count(), log);
    }

    @Test
    void aRecordThatTheDeserializerFailedOnIsNoTombstone() {
        assertThrows(Unhandled.class, () -> Message.from(unreadable("id")));
    }

    @Test
    void andIsSkippedOnlyByAListenerWithoutAnInbox() {
        settings.put("value.deserializer", ErrorHandlingDeserializer.class);
        startWith(new Paid(inbox("wallet", "credit")), new Scripted(record -> write("audit", text(record.value()))));
        member("wallet").receive(List.of(unreadable("id")));
        await(() -> member("wallet").committedOffset == 1);

        // The second poll has its record only if the container has gone back to that offset.
        member("paid").receive(List.of(unreadable("id")));
        member("paid").receive(List.of(event("paid", 0, "repaired")));
        awaitEffects("credit repaired");
    }

    @Test
    void norDoesAnErrorHandlerOfTheApplicationSkipIt() {
        var waiting = new CountDownLatch(1);
        own.onError(error -> waiting.countDown());
        settings.put("value.deserializer", ErrorHandlingDeserializer.class);
        errorHandler = new DefaultErrorHandler();
        Inbox inbox = inbox("paid", "credit");
        startWith(new Paid(inbox), new Scripted(record -> write("merely holds", inbox.toString())));
        member("paid").receive(List.of(unreadable("id")));
        member("wallet").receive(List.of(unreadable("id")));
        await(() -> member("wallet").committedOffset == 1);
        await(() -> waiting.getCount() == 0 || member("paid").committedOffset > 0);
        application.close();
        await(member("paid")::closed);
        assertEquals(0, member("paid").committedOffset);
    }

    @Test
    void afterAnErrorInAnEffectOrAListenerClosingCommitsNothing() {
        settings.put("enable.auto.commit", true);
        Inbox inbox = inbox("wallet", "credit");
        Inbox broken = own.inbox("broken", message -> {
            throw new NoClassDefFoundError();
        });
        startWith(new Paid(broken), new Scripted(record -> {
            inbox.consume(record);
            throw new NoClassDefFoundError();
        }));
        for (Member member : List.of(member("paid"), member("wallet"))) {
            member.receive(List.of(event("paid", 0, "a"), event("paid", 1, "b")));
            await(member::closed);
            assertTrue(member.hasUnsubscribed, "or else close commits the whole poll");
        }
    }

    @Test
    void aStopEndsTheWaitOfASecondIdem() {
        var failed = new CountDownLatch(1);
        own.onError(error -> failed.countDown());
        startWith(new Paid(own.inbox("wallet", message -> jdbc.execute("TABLE missing"))));
        member("paid").receive(List.of(event("paid", 0, "p")));
        await(() -> failed.getCount() == 0);
        application.stop();
        await(member("paid")::closed);
        assertEquals(0, member("paid").committedOffset);
    }

    @Test
    void aContainerMadeWithNewIsLoggedOnceAndCountsAsWorking() {
        Inbox inbox = inbox("wallet", "credit");
        startWith();
        var properties = new ContainerProperties("paid");
        properties.setGroupId("wallet");
        properties.setMessageListener((MessageListener<Object, Object>) inbox::consume);
        var container = new KafkaMessageListenerContainer<>(factory.getConsumerFactory(), properties);
        String log = logOf(() -> {
            container.start();
            member("wallet").receive(List.of(event("paid", 0, "a"), event("paid", 1, "b")));
            await(() -> member("wallet").committedOffset == 2);
            assertEquals(ConsumerStatus.State.WORKING, inbox.status().state());
            assertEquals(ConsumerStatus.State.STOPPED, inbox("mail", "mail").status().state());
            container.stop();
        });
        awaitEffects("credit a", "credit b");
        assertEquals(1, log.lines().filter(line -> line.contains("container factory")).count(), log);
    }

    @Test
    void deletedRecordsAreLoggedButCompactedOnesAreNot() {
        startWith(new Paid(inbox("wallet", "credit")), new Refunded(inbox("wallet", "debit")));
        String log = logOf(() -> {
            Member behind = member("paid");
            behind.schedulePollTask(() -> {
                var partition = new TopicPartition("paid", 0);
                behind.updateBeginningOffsets(Map.of(partition, 7L));
                behind.seek(partition, 7);      // the mock does not reset its position
            });
            behind.receive(List.of(event("paid", 7, "p")));
            member("refunded").receive(List.of(event("refunded", 7, "r")));
            awaitEffects("credit p", "debit r");
            application.close();
        });
        assertTrue(log.contains("no longer has offsets 0 to 6 of paid/0"), log);
        assertFalse(log.contains("refunded/0"), log);
    }
}
