package idem;

import org.apache.kafka.clients.consumer.ConsumerRecord;
import org.springframework.boot.SpringApplication;
import org.springframework.boot.autoconfigure.EnableAutoConfiguration;
import org.springframework.jdbc.core.JdbcTemplate;
import org.springframework.kafka.annotation.KafkaListener;

/** An annotated listener for test/t/inbox/consumers.pl. Its arguments are its kind, the brokers and the topic. */
@EnableAutoConfiguration
public record Listener(JdbcTemplate db) {
    public static void main(String[] arguments) {
        OwnMember.CLASSIC.forEach(
            (name, value) -> System.setProperty("spring.kafka.consumer.properties." + name, value));
        SpringApplication.run(Listener.class, "--spring.kafka.bootstrap-servers=" + arguments[1],
            "--topic=" + arguments[2]);
    }

    @Idempotent("wallet")
    @KafkaListener(id = "${topic}", topics = "${topic}")
    void credit(ConsumerRecord<String, String> record) {
        db.update("INSERT INTO credit (n) VALUES (?)", Integer.valueOf(record.value()));
    }
}
