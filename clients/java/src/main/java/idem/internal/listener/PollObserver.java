package idem.internal.listener;

import idem.internal.common.Messages;
import java.util.List;
import java.util.Set;
import org.apache.kafka.clients.consumer.Consumer;
import org.apache.kafka.clients.consumer.ConsumerRecord;
import org.apache.kafka.clients.consumer.ConsumerRecords;
import org.apache.kafka.common.TopicPartition;
import org.springframework.kafka.listener.BatchInterceptor;
import org.springframework.kafka.listener.RecordInterceptor;

/** A container's first interceptor. It follows each poll, looks for gaps, and guards unreadable records. */
final class PollObserver implements RecordInterceptor<Object, Object>, BatchInterceptor<Object, Object> {
    private static final ThreadLocal<Boolean> AMID_RECORDS = ThreadLocal.withInitial(() -> false);

    private final WatchedContainer container;
    private final ThreadLocal<OffsetGaps> gaps = ThreadLocal.withInitial(OffsetGaps::new);

    PollObserver(WatchedContainer container) {
        this.container = container;
    }

    /** If that is so when the consumer closes, an Error has cut its poll short. */
    static boolean isAmidRecordsOfInbox() {
        return AMID_RECORDS.get() && WatchedContainer.currentMayHaveInbox();
    }

    @Override
    public ConsumerRecord<Object, Object> intercept(ConsumerRecord<Object, Object> record,
            Consumer<Object, Object> consumer) {
        observe(List.of(record), consumer);
        return record;
    }

    @Override
    public ConsumerRecords<Object, Object> intercept(ConsumerRecords<Object, Object> records,
            Consumer<Object, Object> consumer) {
        observe(records, consumer);
        return records;
    }

    @Override
    public void success(ConsumerRecord<Object, Object> record, Consumer<Object, Object> consumer) {
        noteSuccess(Set.of(new TopicPartition(record.topic(), record.partition())));
    }

    @Override
    public void success(ConsumerRecords<Object, Object> records, Consumer<Object, Object> consumer) {
        noteSuccess(records.partitions());
    }

    @Override
    public void failure(ConsumerRecords<Object, Object> records, Exception error, Consumer<Object, Object> consumer) {
        Listeners.throwIfAbandoned();
    }

    /**
     * A record that the deserializer failed on bypasses a record listener, and goes from here to the error handler,
     * which may skip it. So for an event, this waits as consume would.
     */
    @Override
    public void failure(ConsumerRecord<Object, Object> record, Exception error, Consumer<Object, Object> consumer) {
        Listeners.throwIfAbandoned();
        if (Messages.isUnreadable(record) && record.headers().lastHeader("ce_id") != null) {
            observe(List.of(record), consumer);     // the container may not have called intercept
            container.knownInbox()
                .ifPresent(name -> Listeners.waitOutFaults(name, progress -> Messages.convert(record)));
        }
    }

    /** The container calls it after each poll and its records, whatever became of them. */
    @Override
    public void clearThreadState(Consumer<?, ?> consumer) {
        AMID_RECORDS.remove();
        if (GroupMember.current() != null) {
            GroupMember.current().endRecords();
        }
        gaps.get().endPoll(consumer);
    }

    private static void noteSuccess(Set<TopicPartition> partitions) {
        Listeners.throwIfAbandoned();
        if (GroupMember.current() != null) {
            GroupMember.current().noteSuccess(partitions);
        }
    }

    private void observe(Iterable<ConsumerRecord<Object, Object>> records, Consumer<?, ?> consumer) {
        AMID_RECORDS.set(true);
        if (GroupMember.current() != null) {
            GroupMember.current().beginRecords(consumer);
        }
        if (WatchedContainer.currentMayHaveInbox()) {
            records.forEach(record -> gaps.get().note(record, consumer));
        }
    }
}
