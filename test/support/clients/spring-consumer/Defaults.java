package shop;

import idem.Idempotent;
import org.springframework.boot.SpringApplication;
import org.springframework.boot.autoconfigure.EnableAutoConfiguration;
import org.springframework.boot.health.contributor.HealthIndicator;
import org.springframework.jdbc.core.JdbcTemplate;
import org.springframework.kafka.annotation.KafkaListener;
import org.springframework.scheduling.annotation.EnableScheduling;
import org.springframework.scheduling.annotation.Scheduled;

/** The listeners of spring_defaults.pl and spring_consumers.pl, which have no setting. It prints idem's health. */
@EnableAutoConfiguration
@EnableScheduling
public record Defaults(JdbcTemplate db, HealthIndicator idemHealthIndicator) {
    record Order(String name) { }

    public static void main(String[] arguments) {
        SpringApplication.run(Defaults.class, arguments);
    }

    @Scheduled(fixedDelay = 500)
    void printHealth() {
        System.out.println("health " + idemHealthIndicator.health());
    }

    @Idempotent(value = "wallet", types = "paid")
    @KafkaListener(topics = "orders")
    void credit(Order order) {
        db.update("INSERT INTO entry (what) VALUES (?)", "paid " + order.name());
    }

    @Idempotent(value = "wallet", types = "refunded")
    @KafkaListener(topics = "orders")
    void debit(Order order) {
        db.update("INSERT INTO entry (what) VALUES (?)", "refunded " + order.name());
    }

    @KafkaListener(id = "ordinary", topics = "orders", properties = "auto.offset.reset=earliest")
    void count(String order) {
        db.update("INSERT INTO heard VALUES (?)", order);
    }
}
