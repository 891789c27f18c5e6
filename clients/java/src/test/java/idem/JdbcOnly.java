package idem;

import jakarta.servlet.Filter;
import jakarta.servlet.http.HttpServletRequest;
import jakarta.servlet.http.HttpServletRequestWrapper;
import java.io.IOException;
import java.net.URI;
import java.net.http.HttpClient;
import java.net.http.HttpRequest;
import java.net.http.HttpRequest.BodyPublishers;
import java.net.http.HttpResponse;
import java.security.Principal;
import java.util.List;
import org.springframework.beans.factory.annotation.Autowired;
import org.springframework.boot.SpringApplication;
import org.springframework.boot.autoconfigure.EnableAutoConfiguration;
import org.springframework.context.ConfigurableApplicationContext;
import org.springframework.context.annotation.Bean;
import org.springframework.context.annotation.Import;
import org.springframework.jdbc.core.JdbcTemplate;
import org.springframework.transaction.annotation.Isolation;
import org.springframework.transaction.annotation.Transactional;
import org.springframework.web.bind.annotation.PostMapping;
import org.springframework.web.bind.annotation.RestController;

/** A web service that sends itself each request twice, and ends. {@link ExistingServiceTest} gives it few libraries. */
@EnableAutoConfiguration
@Import(JdbcOnly.Ledger.class)
@RestController
public class JdbcOnly {
    static class Ledger {
        @Autowired JdbcTemplate db;

        @Transactional(isolation = Isolation.REPEATABLE_READ)
        public void debit(int amount) {
            db.update("UPDATE wallet SET balance = balance - ?", amount);
        }

        @Transactional(isolation = Isolation.SERIALIZABLE)
        public void debitSerializably(int amount) {
            debit(amount);
        }
    }

    @Autowired Ledger ledger;

    public static void main(String[] arguments) throws IOException, InterruptedException {
        try (ConfigurableApplicationContext spring = SpringApplication.run(JdbcOnly.class, arguments);
                HttpClient http = HttpClient.newHttpClient()) {
            String port = spring.getEnvironment().getProperty("local.server.port");
            for (String path : List.of("/debits", "/serializable")) {
                HttpRequest request = HttpRequest.newBuilder(URI.create("http://127.0.0.1:" + port + path))
                    .header("Idempotency-Key", path).POST(BodyPublishers.noBody()).build();
                http.send(request, HttpResponse.BodyHandlers.discarding());
                http.send(request, HttpResponse.BodyHandlers.discarding());
            }
        }
    }

    @Bean
    static Filter login() {
        return (request, response, chain) ->
            chain.doFilter(new HttpServletRequestWrapper((HttpServletRequest) request) {
                @Override
                public Principal getUserPrincipal() {
                    return () -> "asha";
                }
            }, response);
    }

    @Idempotent("debit")
    @PostMapping("/debits")
    void debit() {
        ledger.debit(1);
    }

    @Idempotent("debit")
    @PostMapping("/serializable")
    void debitSerializably() {
        ledger.debitSerializably(10);
    }
}
