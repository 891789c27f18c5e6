package idem;

import static org.junit.jupiter.api.Assertions.assertEquals;

import idem.ConsumerStatus.State;
import java.util.List;
import java.util.concurrent.atomic.AtomicReference;
import java.util.stream.Stream;
import org.apache.kafka.clients.consumer.ConsumerRecord;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.ValueSource;
import org.springframework.kafka.annotation.KafkaHandler;
import org.springframework.kafka.annotation.KafkaListener;
import org.springframework.kafka.config.KafkaListenerEndpointRegistry;
import org.springframework.kafka.event.ConsumerStartedEvent;
import org.springframework.kafka.listener.DefaultErrorHandler;
import org.springframework.kafka.support.KafkaHeaders;
import org.springframework.kafka.support.serializer.ErrorHandlingDeserializer;
import org.springframework.messaging.handler.annotation.Header;
import org.springframework.util.CollectionUtils;
import org.springframework.util.ObjectUtils;

/** Listeners that refer to an inbox, or to Idem, and may or may not use it. */
class BystandersTest extends ContainerCase {
    private final Inbox inbox = inbox("wallet", "credit");

    record Mailer(Inbox inbox) {
        @KafkaListener(id = "wallet", topics = "paid")
        void mail(byte[] value) {
            write("mail", text(value));
        }

        @KafkaListener(id = "credits", topics = "paid", batch = "true")
        void credit(List<ConsumerRecord<byte[], byte[]>> records) {
            inbox.consume(records);
        }
    }

    record Rebuilding(Inbox inbox) {
        @KafkaListener(id = "wallet", topics = "paid")
        void listen(byte[] value, @Header(KafkaHeaders.OFFSET) long offset) {
            inbox.consume(event("paid", offset, text(value)));
        }
    }

    record Auditor(Inbox inbox) {
        @KafkaListener(id = "audit", topics = "paid")
        void listen(byte[] value) {
            write("audit", text(value));
        }
    }

    record Bookkeeper(Inbox inbox) {
        @KafkaListener(id = "wallet", topics = "paid")
        void credit(ConsumerRecord<byte[], byte[]> record) {
            inbox.consume(record);
        }

        @KafkaListener(id = "audit", topics = "paid")
        void audit(ConsumerRecord<byte[], byte[]> record) {
            throw new ClassCastException();
        }
    }

    record Emitter(Idem idem) {
        @KafkaListener(id = "emitter", groupId = "wallet", topics = "paid", properties = "member=emitter")
        void listen(ConsumerRecord<byte[], byte[]> record) {
            write("emit", text(record.value()));
        }
    }

    record WithHeader(Inbox inbox) {
        @KafkaListener(id = "header", topics = "paid")
        void listen(ConsumerRecord<byte[], byte[]> record, @Header(KafkaHeaders.OFFSET) long offset) {
            inbox.consume(record);
        }
    }

    @KafkaListener(id = "handlers", topics = "refunded")
    record WithHandlers(Inbox inbox) {
        @KafkaHandler
        void listen(byte[] value, ConsumerRecord<byte[], byte[]> record) {
            inbox.consume(record);
        }
    }

    @Test
    void aListenerThatTakesNoRecordsCountsForTheInboxThatIsNamedLikeItsGroup() {
        startBesideAnUnrelatedListener(new Rebuilding(inbox), new Auditor(inbox));
        assertEquals(List.of(State.WORKING, State.STOPPED), statesAfterStopping("audit", "wallet"));
    }

    @Test
    void butNotBesideOneThatTakesRecords() {
        startBesideAnUnrelatedListener(new Mailer(inbox));
        assertEquals(List.of(State.WORKING, State.STOPPED), statesAfterStopping("wallet", "credits"));
    }

    @Test
    void norForAnInboxOfAnotherName() {
        startBesideAnUnrelatedListener(new Auditor(inbox));
        assertEquals(List.of(State.WORKING), statesAfterStopping("audit"));
    }

    @ParameterizedTest
    @ValueSource(strings = {"header", "handlers"})
    void aListenerThatTakesARecordAmongOtherParametersCounts(String id) {
        startBesideAnUnrelatedListener(new WithHeader(inbox), new WithHandlers(inbox));
        assertEquals(List.of(State.STOPPED), statesAfterStopping(id));
    }

    @Test
    void anUnreadableRecordHoldsUpNoListenerThatTakesNoRecordsOrHoldsOnlyIdem() {
        settings.put("value.deserializer", ErrorHandlingDeserializer.class);
        startWith(new Mailer(inbox), new Emitter(own));
        for (Member member : List.of(member("wallet"), member("emitter"))) {
            member.receive(List.of(unreadable("id")));
            await(() -> member.committedOffset == 1);
        }
    }

    @Test
    void aListenerBesideThatOfTheInboxSkipsAnEventForWhichItThrows() {
        startWith(new Bookkeeper(inbox));
        member("audit").receive(List.of(event("paid", 0, "a")));
        await(() -> member("audit").committedOffset == 1);
    }

    @Test
    void theApplicationsErrorHandlerGetsAnUnreadableRecordWithoutAnId() {
        settings.put("value.deserializer", ErrorHandlingDeserializer.class);
        errorHandler = new DefaultErrorHandler((record, error) -> write("recovered", record.topic()));
        startWith(new Scripted(inbox::consume));
        member("wallet").receive(List.of(unreadable(null), event("paid", 1, "p")));
        await(() -> member("wallet").committedOffset > 0);
        assertEquals(1, count("effect WHERE callback = 'recovered'"));
    }

    @Test
    void idemsErrorHandlerKeepsItForAKnownInbox() {
        settings.put("value.deserializer", ErrorHandlingDeserializer.class);
        startWith(new Scripted(inbox::consume));
        member("wallet").receive(List.of(unreadable(null)));
        member("wallet").receive(List.of(event("paid", 0, "repaired")));    // only if the container has gone back
        awaitEffects("credit repaired");
    }

    @Test
    void aThreadWhoseFirstRecordIsUnreadableStaysInItsGroup() {
        settings.put("value.deserializer", ErrorHandlingDeserializer.class);
        startWith(new Scripted(inbox::consume));
        member("wallet").receive(List.of(unreadable("id")));
        await(() -> member("wallet").hasPolledPaused);
    }

    /** A share container of spring-kafka 4 publishes this event too, and is of none of the usual classes. */
    @Test
    void aContainerOfAnotherKindIsIgnored() {
        startWith(new Paid(inbox));
        var other = new Object();
        application.publishEvent(new ConsumerStartedEvent(other, other));
        awaitState(inbox, State.WORKING);
    }

    @Test
    void aStoppedBystanderDoesNotCountForTheStatus() {
        startWith(new Paid(inbox), new Emitter(own));
        member("paid").receive(List.of(event("paid", 0, "p")));
        awaitEffects("credit p");
        awaitState(inbox, State.WORKING);
        container("emitter").stop();
        assertEquals(State.WORKING, inbox.status().state());
    }

    @Test
    void anInboxWhoseListenerIsUnknownWorksWhileAContainerRuns() {
        var hidden = new AtomicReference<>(inbox);
        startWith(ListenerSettingsTest.hiding(hidden));
        assertEquals(State.WORKING, inbox.status().state());
        container("wallet").stop();
        assertEquals(State.STOPPED, inbox.status().state());
    }

    /** That one keeps running, so the status is STOPPED only if a stopped listener counts for the inbox. */
    private void startBesideAnUnrelatedListener(Object... listeners) {
        startWith(ObjectUtils.addObjectToArray(listeners, new Paid(inbox("mail", "mail"))));
        await(() -> application.getBean(KafkaListenerEndpointRegistry.class).getListenerContainers().stream()
            .noneMatch(container -> CollectionUtils.isEmpty(container.getAssignedPartitions())));
        awaitState(inbox, State.WORKING);
    }

    private List<State> statesAfterStopping(String... ids) {
        return Stream.of(ids).map(id -> {
            container(id).stop();
            return inbox.status().state();
        }).toList();
    }
}
