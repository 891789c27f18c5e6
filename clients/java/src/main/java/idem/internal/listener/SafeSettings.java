package idem.internal.listener;

import static org.apache.kafka.clients.consumer.ConsumerConfig.AUTO_OFFSET_RESET_CONFIG;
import static org.apache.kafka.clients.consumer.ConsumerConfig.ISOLATION_LEVEL_CONFIG;

import java.util.ArrayList;
import java.util.List;
import org.apache.commons.logging.LogFactory;
import org.springframework.kafka.listener.AbstractMessageListenerContainer;
import org.springframework.kafka.listener.CommonErrorHandler;
import org.springframework.kafka.listener.CommonLoggingErrorHandler;
import org.springframework.kafka.listener.DefaultAfterRollbackProcessor;
import org.springframework.kafka.listener.DefaultErrorHandler;
import org.springframework.kafka.listener.FailedRecordProcessor;

/** The settings without which a container skips records or delivers aborted ones. It reads them when it starts. */
final class SafeSettings {
    private static final String READ_COMMITTED = "read_committed";

    private final AbstractMessageListenerContainer<Object, Object> container;
    private final ContainerParts parts;

    SafeSettings(AbstractMessageListenerContainer<Object, Object> container, ContainerParts parts) {
        this.container = container;
        this.parts = parts;
    }

    /** For a listener that holds an inbox. Unless it is likely to use that, it keeps its reset and its own handler. */
    void apply(boolean isLikelyToUseInbox) {
        try {
            if (container.getCommonErrorHandler() == null && !parts.hasTransactions()) {
                container.setCommonErrorHandler(RetryPolicy.errorHandler());
            }
            // Spring Boot always gives the consumer factory an isolation level, so that one is no choice.
            if (parts.ownSetting(ISOLATION_LEVEL_CONFIG) == null) {
                parts.override(ISOLATION_LEVEL_CONFIG, READ_COMMITTED);
            }
            if (isLikelyToUseInbox) {
                keepAllRecords();
            }
        } catch (RuntimeException error) {
            ContainerParts.warnOnce(error);
        }
    }

    /** What is unsafe about a thread that starts now, each with its remedy. */
    List<String> hazards() {
        List<String> found = new ArrayList<>();
        try {
            if (parts.setting(AUTO_OFFSET_RESET_CONFIG) == null) {
                found.add("it skips what a new group or partition already has, so set auto.offset.reset=earliest, "
                    + "and if the group is new, reset its offsets");
            }
            if (!READ_COMMITTED.equalsIgnoreCase(String.valueOf(parts.setting(ISOLATION_LEVEL_CONFIG)).strip())) {
                found.add("it reads aborted records, so set isolation.level=read_committed");
            }
            if (handlerDropsRecords()) {
                found.add("its error handler drops a record for which it throws, so give the container the bean "
                    + "idemErrorHandler (in Spring Cloud Stream, as the binding's common-error-handler-bean-name), "
                    + "or a DefaultErrorHandler with a recoverer");
            }
            if (rollbackDropsRecords()) {
                found.add("its AfterRollbackProcessor drops a record for which it throws, so give that a recoverer");
            }
        } catch (RuntimeException error) {
            ContainerParts.warnOnce(error);
        }
        return found;
    }

    private void keepAllRecords() {
        if (parts.setting(AUTO_OFFSET_RESET_CONFIG) == null) {
            parts.override(AUTO_OFFSET_RESET_CONFIG, "earliest");
        }
        if (handlerDropsRecords()) {
            container.setCommonErrorHandler(RetryPolicy.errorHandler());
            LogFactory.getLog("idem").info("the listener '" + container.getListenerId() + "' holds an inbox, so it "
                + "gets idem's error handler in place of one that drops records");
        }
        if (rollbackDropsRecords()) {
            container.setAfterRollbackProcessor(RetryPolicy.afterRollbackProcessor());
        }
    }

    /** Nothing tells what the application's own class or recoverer does with a record. */
    private boolean handlerDropsRecords() {
        CommonErrorHandler handler = container.getCommonErrorHandler();
        if (handler == null) {
            return !parts.hasTransactions();
        }
        return parts.delegatesOf(handler).anyMatch(one ->
            one.getClass() == CommonLoggingErrorHandler.class || onlyLogs(one, DefaultErrorHandler.class));
    }

    private boolean rollbackDropsRecords() {
        return parts.hasTransactions() && onlyLogs(parts.afterRollbackProcessor(), DefaultAfterRollbackProcessor.class);
    }

    /** Unlimited attempts are no help, since some exceptions get none. */
    private static boolean onlyLogs(Object processor, Class<? extends FailedRecordProcessor> springsClass) {
        return processor.getClass() == springsClass && !ContainerParts.hasRecoverer(springsClass.cast(processor));
    }
}
