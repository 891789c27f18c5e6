package remedies;

import idem.Idempotent;
import jakarta.servlet.Filter;
import jakarta.servlet.http.HttpServletRequest;
import jakarta.servlet.http.HttpServletRequestWrapper;
import java.io.IOException;
import java.net.URI;
import java.net.http.HttpClient;
import java.net.http.HttpRequest;
import java.net.http.HttpResponse;
import java.security.Principal;
import java.util.List;
import java.util.Set;
import java.util.concurrent.ConcurrentHashMap;
import org.apache.ibatis.annotations.Mapper;
import org.apache.ibatis.annotations.Select;
import org.springframework.beans.factory.annotation.Autowired;
import org.springframework.boot.SpringApplication;
import org.springframework.boot.autoconfigure.SpringBootApplication;
import org.springframework.context.ConfigurableApplicationContext;
import org.springframework.context.annotation.Bean;
import org.springframework.jdbc.core.JdbcTemplate;
import org.springframework.resilience.annotation.EnableResilientMethods;
import org.springframework.resilience.annotation.Retryable;
import org.springframework.stereotype.Service;
import org.springframework.transaction.annotation.Transactional;
import org.springframework.web.bind.annotation.PostMapping;
import org.springframework.web.bind.annotation.RestController;

/** Wrapped handlers that need Spring 7 or MyBatis. It sends itself each request twice, and prints the statuses. */
@SpringBootApplication
@EnableResilientMethods
@RestController
public class Remedies {
    @Mapper
    interface Numbers {
        @Select("SELECT nextval('numbers')")
        long next();
    }

    /** The first attempt for each name fails after its write. */
    @Service
    static class Packer {
        @Autowired JdbcTemplate db;
        private final Set<String> tried = ConcurrentHashMap.newKeySet();

        @Retryable(delay = 0)
        @Transactional
        public void pack(String name) {
            db.update("INSERT INTO parcel VALUES (?)", name);
            if (tried.add(name)) {
                throw new IllegalStateException("busy");
            }
        }

        @Retryable(delay = 0)
        @Transactional(noRollbackFor = IllegalStateException.class)
        public void packWithoutRollback(String name) {
            pack(name);
        }
    }

    @Autowired Numbers numbers;
    @Autowired Packer packer;
    @Autowired JdbcTemplate db;

    public static void main(String[] arguments) throws IOException, InterruptedException {
        try (ConfigurableApplicationContext spring = SpringApplication.run(Remedies.class, arguments);
                HttpClient http = HttpClient.newHttpClient()) {
            String port = spring.getEnvironment().getProperty("local.server.port");
            for (String path : List.of("retried", "exempt", "numbered")) {
                HttpRequest request = HttpRequest.newBuilder(URI.create("http://127.0.0.1:" + port + "/" + path))
                    .header("Idempotency-Key", path + spring.getStartupDate())
                    .POST(HttpRequest.BodyPublishers.noBody()).build();
                int first = http.send(request, HttpResponse.BodyHandlers.discarding()).statusCode();
                int retry = http.send(request, HttpResponse.BodyHandlers.discarding()).statusCode();
                System.out.println(path + ": " + first + " " + retry);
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

    @Idempotent("retried")
    @PostMapping("/retried")
    void retried() {
        packer.pack("retried");
    }

    @Idempotent("exempt")
    @PostMapping("/exempt")
    void exempt() {
        packer.packWithoutRollback("exempt");
    }

    @Idempotent("numbered")
    @PostMapping("/numbered")
    void numbered() {
        db.update("INSERT INTO parcel VALUES (?), (?)", "number " + numbers.next(), "number " + numbers.next());
    }
}
