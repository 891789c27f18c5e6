package shop;

import java.util.Map;
import org.slf4j.Logger;
import org.slf4j.LoggerFactory;
import org.springframework.boot.SpringApplication;
import org.springframework.boot.autoconfigure.SpringBootApplication;
import org.springframework.context.annotation.Bean;
import org.springframework.kafka.listener.DefaultErrorHandler;
import org.springframework.scheduling.annotation.EnableScheduling;
import org.springframework.util.backoff.FixedBackOff;

@EnableScheduling
@SpringBootApplication
class Shop {
    private static final Logger LOG = LoggerFactory.getLogger(Shop.class);

    public static void main(String[] arguments) {
        SpringApplication.run(Shop.class, arguments);
    }

    /** Every second, until it works.  Without this, Spring skips an event after ten errors. */
    @Bean
    DefaultErrorHandler kafkaErrors() {
        var handler = new DefaultErrorHandler(new FixedBackOff(1000, FixedBackOff.UNLIMITED_ATTEMPTS));
        handler.setClassifications(Map.of(), true);
        handler.setRetryListeners((event, error, attempt) ->
            LOG.warn("partition {}, offset {}: attempt {} failed", event.partition(), event.offset(), attempt, error));
        return handler;
    }
}
