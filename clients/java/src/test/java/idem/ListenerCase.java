package idem;

import static java.nio.charset.StandardCharsets.UTF_8;

import java.util.HashMap;
import java.util.Map;
import java.util.Optional;
import java.util.stream.Stream;
import javax.sql.DataSource;
import org.apache.kafka.clients.consumer.ConsumerRecord;
import org.apache.kafka.common.header.internals.RecordHeaders;
import org.apache.kafka.common.record.TimestampType;
import org.springframework.boot.autoconfigure.ImportAutoConfiguration;
import org.springframework.boot.kafka.autoconfigure.KafkaAutoConfiguration;
import org.springframework.core.env.MapPropertySource;
import org.springframework.kafka.config.KafkaListenerEndpointRegistry;
import org.springframework.kafka.listener.MessageListenerContainer;
import org.springframework.transaction.PlatformTransactionManager;
import org.springframework.transaction.annotation.EnableTransactionManagement;

/** Tests of annotated listeners, with Spring Boot's configuration of Kafka and with JPA, but without a broker. */
abstract class ListenerCase extends OwnConsumerCase {
    final Map<String, Object> properties = new HashMap<>(
        Map.of("spring.kafka.bootstrap-servers", NO_BROKER, "spring.kafka.listener.auto-startup", false));
    DataSource dataSource = jdbc.getDataSource();

    @EnableTransactionManagement
    @ImportAutoConfiguration({KafkaAutoConfiguration.class, IdemAutoConfiguration.class})
    static class Application { }

    void launch(Class<?>... beans) {
        PlatformTransactionManager jpa = spring.getBean(PlatformTransactionManager.class);
        application.getEnvironment().getPropertySources().addFirst(new MapPropertySource("test", properties));
        application.registerBean("transactionManager", PlatformTransactionManager.class, () -> jpa);
        application.registerBean(Idem.class, () -> new Idem(dataSource, jpa));
        application.register(Application.class);
        Stream.of(beans).forEach(application::registerBean);
        application.refresh();
    }

    Inbox wallet() {
        return Testing.inboxOf(application.getBean(Idem.class), "wallet");
    }

    MessageListenerContainer container(String id) {
        return application.getBean(KafkaListenerEndpointRegistry.class).getListenerContainer(id);
    }

    /** Its key is "k", and its id is made of its offset. */
    static ConsumerRecord<byte[], byte[]> record(long offset, String type, String value) {
        var record = new ConsumerRecord<>("paid", 0, offset, 1_700_000_000_123L, TimestampType.CREATE_TIME, 0, 0,
            "k".getBytes(UTF_8), value == null ? null : value.getBytes(UTF_8), new RecordHeaders(), Optional.empty());
        record.headers().add("ce_id", ("e" + offset).getBytes(UTF_8)).add("ce_type", type.getBytes(UTF_8));
        return record;
    }

    void handle(long offset, String type, String value) {
        wallet().handle(Message.from(record(offset, type, value)));
    }
}
