package idem.conformance;

import idem.Idem;
import idem.IdemAutoConfiguration;
import idem.Inbox;
import idem.Testing;
import java.io.IOException;
import java.net.URL;
import java.net.URLClassLoader;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.Map;
import java.util.concurrent.ConcurrentHashMap;
import java.util.stream.Collectors;
import java.util.stream.IntStream;
import javax.sql.DataSource;
import javax.tools.ToolProvider;
import org.springframework.boot.autoconfigure.ImportAutoConfiguration;
import org.springframework.boot.kafka.autoconfigure.KafkaAutoConfiguration;
import org.springframework.context.annotation.AnnotationConfigApplicationContext;
import org.springframework.core.env.MapPropertySource;
import org.springframework.transaction.PlatformTransactionManager;
import org.springframework.util.FileSystemUtils;
import org.springframework.util.function.ThrowingConsumer;
import tools.jackson.databind.JsonNode;

/** Gives a request the inbox of an annotated listener. Its options are constants, so it is compiled for them. */
final class Listeners {
    private static final String LISTENER = """
        import idem.Idempotent;
        import org.springframework.kafka.annotation.KafkaListener;
        import org.springframework.messaging.handler.annotation.*;
        import org.springframework.util.function.ThrowingConsumer;

        public record Wallet(ThrowingConsumer<String> effect) {
            %s
        }
        """;
    private static final String METHOD = """
        @Idempotent(value = "wallet", types = {%s}%s)
        @KafkaListener(topics = "t")
        void handle%d(@Payload(required = false) String value, @Header(name = "ce_type", required = false) String type)
                throws Exception {
            effect.acceptWithException("%s" + (value == null ? "" : value));
        }
        """;

    @ImportAutoConfiguration({KafkaAutoConfiguration.class, IdemAutoConfiguration.class})
    private static final class Application { }

    private final DataSource dataSource;
    private final PlatformTransactionManager transactions;
    private final Map<String, Inbox> bySource = new ConcurrentHashMap<>();

    Listeners(DataSource dataSource, PlatformTransactionManager transactions) {
        this.dataSource = dataSource;
        this.transactions = transactions;
    }

    Inbox inboxFor(JsonNode request, ThrowingConsumer<String> effect) {
        return bySource.computeIfAbsent(LISTENER.formatted(methodsFor(request)), source -> {
            var spring = new AnnotationConfigApplicationContext();
            spring.getEnvironment().getPropertySources().addFirst(
                new MapPropertySource("test", Map.of("spring.kafka.listener.auto-startup", false)));
            spring.register(Application.class);
            spring.registerBean(Idem.class, () -> new Idem(dataSource, transactions));
            spring.registerBean(compile(source), effect);
            if (request.hasNonNull("id_header")) {
                String header = request.get("id_header").asString();
                spring.registerBean(header, Inbox.EventId.class, () -> message -> message.header(header));
            }
            spring.refresh();
            return Testing.inboxOf(spring.getBean(Idem.class), "wallet");
        });
    }

    private static String methodsFor(JsonNode request) {
        var options = new StringBuilder();
        Map.of("max_attempts", "maxAttempts", "mask", "mask", "ignored_types", "ignoredTypes", "ordered", "ordered",
            "id_header", "eventId").forEach((member, attribute) -> {
                if (request.hasNonNull(member)) {
                    options.append(", ").append(attribute).append(" = ").append(literalOf(request.get(member)));
                }
            });
        JsonNode types = request.path("types");
        if (types.isEmpty()) {
            return METHOD.formatted(request.hasNonNull("event_type") ? request.get("event_type") : "", options, 0, "");
        }
        return IntStream.range(0, types.size())
            .mapToObj(n -> METHOD.formatted(types.get(n), options, n, types.get(n).asString() + ":"))
            .collect(Collectors.joining());
    }

    private static String literalOf(JsonNode value) {
        return value.toString().replace('[', '{').replace(']', '}');
    }

    private static Class<?> compile(String source) {
        try {
            Path folder = Files.createTempDirectory("listener");
            Path file = Files.writeString(folder.resolve("Wallet.java"), source);
            if (ToolProvider.getSystemJavaCompiler().run(null, null, null, "-proc:none", file.toString()) != 0) {
                throw new IllegalStateException("the listener does not compile");
            }
            Class<?> compiled = new URLClassLoader(new URL[] {folder.toUri().toURL()}).loadClass("Wallet");
            FileSystemUtils.deleteRecursively(folder);
            return compiled;
        } catch (IOException | ClassNotFoundException error) {
            throw new IllegalStateException(error);
        }
    }
}
