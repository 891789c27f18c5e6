package idem.internal.listener;

import org.springframework.kafka.support.KafkaUtils;
import org.springframework.util.ClassUtils;

/** Keeps {@code Inbox.handle} out of a listener, whose error handler would skip a record that it has not handled. */
public final class ContainerThreads {
    private static final boolean HAS_SPRING_KAFKA =
        ClassUtils.isPresent("org.springframework.kafka.support.KafkaUtils", ContainerThreads.class.getClassLoader());

    /** An exception would have the record skipped too, whereas an Error stops the container. */
    private static final class HandleInListener extends Error {
        private static final long serialVersionUID = 1;

        HandleInListener() {
            super("Inbox.handle is for a poll loop of your own, and a listener's container could skip a record after "
                + "it has failed. Put @Idempotent on the listener, or declare an InboxConsumer");
        }
    }

    private ContainerThreads() { }

    public static void requireNone() {
        if (HAS_SPRING_KAFKA && KafkaUtils.getConsumerGroupId() != null) {
            throw new HandleInListener();
        }
    }
}
