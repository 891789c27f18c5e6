package idem;

import static org.junit.jupiter.api.Assertions.assertFalse;

import java.io.IOException;
import java.nio.file.DirectoryStream;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.ArrayList;
import java.util.List;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.io.TempDir;

/** Compiles the examples in the doc comments of the public classes, from outside their package. */
class JavadocExamplesTest {
    /** The examples, with the names that they may use without declaring them. */
    private static final String SOURCE = """
        import tools.jackson.databind.ObjectMapper;
        import idem.*;
        import java.io.IOException;
        import java.net.*;
        import java.net.http.*;
        import java.nio.charset.StandardCharsets;
        import java.security.Principal;
        import java.time.Duration;
        import java.util.*;
        import javax.sql.DataSource;
        import org.apache.kafka.clients.consumer.*;
        import org.springframework.beans.factory.annotation.Qualifier;
        import org.springframework.context.SmartLifecycle;
        import org.springframework.context.annotation.*;
        import org.springframework.core.env.Environment;
        import org.springframework.http.ResponseEntity;
        import org.springframework.jdbc.core.JdbcTemplate;
        import org.springframework.kafka.annotation.KafkaListener;
        import org.springframework.kafka.core.ConsumerFactory;
        import org.springframework.scheduling.annotation.Scheduled;
        import org.springframework.transaction.PlatformTransactionManager;
        import org.springframework.transaction.annotation.Transactional;
        import org.springframework.web.bind.annotation.*;

        class Examples {
            record Order(UUID id, String phone) { }
            record TopUp(long cents) { }
            record Sms(String phone, String text) { }
            interface Bank { Boolean charge(String key, long cents, Duration left); Boolean findCharge(String key); }
            interface Gateway { String send(Sms sms, Duration left) throws IOException; }
            interface Parcels { void pack(byte[] order); void unpack(byte[] order); }

            Idem idem; Inbox inbox; InboxConsumer consumer; Call<TopUp, Boolean> pay; Call<Sms, String> sms;
            JdbcTemplate db; ObjectMapper json; Consumer<byte[], byte[]> kafka; Environment environment;
            Bank bank; Gateway gateway; URI gatewayUri; Parcels parcels;
            long customer; String key; byte[] body; UUID orderId; UUID invoiceId;

            %s
        }
        """;

    @Test
    void allCompile(@TempDir Path folder) throws IOException {
        List<String> examples = new ArrayList<>();
        try (DirectoryStream<Path> files = Files.newDirectoryStream(Path.of("src/main/java/idem"), "*.java")) {
            for (Path file : files) {
                for (String code : JavadocExamples.of(file)) {
                    examples.add(asClass("Example" + examples.size(), code));
                }
            }
        }
        assertFalse(examples.isEmpty());
        JavadocExamples.compile(folder.resolve("Examples.java"), SOURCE.formatted(String.join("\n", examples)));
    }

    /** An example is either an annotated method or a list of statements. */
    private static String asClass(String name, String code) {
        String member = code.startsWith("@") ? code : "void run() throws Exception {\n" + code + "\n}";
        return "class " + name + " {\n" + member + "\n}";
    }
}
