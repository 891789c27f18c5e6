package shop;

import idem.Call;
import idem.Event;
import idem.Idem;
import idem.Inbox;
import idem.Message;
import idem.Request;
import idem.Response;
import java.nio.charset.StandardCharsets;
import java.time.Duration;
import java.util.List;
import org.springframework.boot.SpringApplication;
import org.springframework.boot.autoconfigure.SpringBootApplication;
import org.springframework.context.annotation.Bean;
import org.springframework.jdbc.core.JdbcTemplate;

/** Has the package's objects as beans, and applies one message, whose id is its argument. */
@SpringBootApplication
public class Warehouse {
    public static void main(String[] arguments) {
        byte[] id = arguments[0].getBytes(StandardCharsets.UTF_8);
        try (var context = SpringApplication.run(Warehouse.class)) {
            context.getBean(Inbox.class).handle(new Message("webhooks", 0, 0, id, null, id, List.of()));
        }
    }

    @Bean
    Inbox.Effect pack(JdbcTemplate db) {
        return message -> db.update("INSERT INTO parcel VALUES (convert_from(?, 'UTF8'))", message.value());
    }

    @Bean
    Inbox inbox(Idem idem, Inbox.Effect pack) {
        return idem.inbox("warehouse", pack);
    }

    @Bean
    Call.Builder<String, Object> calls(Idem idem) {
        return idem.call("payment", String.class).namespace("shop").timeout(Duration.ofMinutes(1));
    }

    @Bean
    Call<String, String> payment(Call.Builder<String, Object> calls) {
        return calls.prepare(attempt -> { })
            .send((attempt, timeLeft) -> "approved")
            .respond((attempt, result) -> new Response(201, new byte[0], List.of()))
            .settle((attempt, result) -> { })
            .unknown(id -> { })
            .build();
    }

    @Bean
    Request nightlyRequest() {
        return Request.of("scheduler", "nightly", null);
    }

    @Bean
    Event heartbeat() {
        return Event.of("shop.heartbeats", "warehouse", "alive", new byte[0]);
    }
}
