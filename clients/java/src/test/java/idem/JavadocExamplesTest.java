package idem;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;

import java.io.ByteArrayOutputStream;
import java.io.IOException;
import java.nio.file.DirectoryStream;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.ArrayList;
import java.util.List;
import java.util.regex.Matcher;
import java.util.regex.Pattern;
import javax.tools.ToolProvider;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.io.TempDir;

/** Compiles the examples in the doc comments of the public classes, from outside their package. */
class JavadocExamplesTest {
    private static final Pattern EXAMPLE = Pattern.compile("<pre>(.*?)</pre>", Pattern.DOTALL);

    /** The examples, with the names that they may use without declaring them. */
    private static final String SOURCE = """
        import com.fasterxml.jackson.databind.ObjectMapper;
        import idem.*;
        import java.net.ConnectException;
        import java.nio.charset.StandardCharsets;
        import java.security.Principal;
        import java.time.Duration;
        import java.util.*;
        import javax.sql.DataSource;
        import org.apache.kafka.clients.consumer.*;
        import org.springframework.beans.factory.annotation.Qualifier;
        import org.springframework.context.SmartLifecycle;
        import org.springframework.context.annotation.*;
        import org.springframework.http.ResponseEntity;
        import org.springframework.jdbc.core.JdbcTemplate;
        import org.springframework.kafka.annotation.KafkaListener;
        import org.springframework.kafka.core.ConsumerFactory;
        import org.springframework.transaction.PlatformTransactionManager;
        import org.springframework.transaction.annotation.Transactional;
        import org.springframework.web.bind.annotation.*;

        class Examples {
            record Order(UUID id, String phone) { }
            record TopUp(long cents) { }
            record Sms(String phone, String text) { }
            interface Bank { Boolean charge(String key, long cents, Duration left); Boolean findCharge(String key); }
            interface Gateway { String send(Sms sms, Duration left) throws java.io.IOException; }
            interface Parcels { void pack(byte[] order); void unpack(byte[] order); }

            Idem idem; Inbox inbox; InboxConsumer consumer; Call<TopUp, Boolean> pay; Call<Sms, String> sms;
            JdbcTemplate db; ObjectMapper json; Consumer<byte[], byte[]> kafka;
            Bank bank; Gateway gateway; Parcels parcels;
            long customer; String key; byte[] body; UUID orderId; UUID invoiceId;

            %s
        }
        """;

    @Test
    void allCompile(@TempDir Path folder) throws IOException {
        List<String> examples = new ArrayList<>();
        try (DirectoryStream<Path> files = Files.newDirectoryStream(Path.of("src/main/java/idem"), "*.java")) {
            for (Path file : files) {
                Matcher found = EXAMPLE.matcher(Files.readString(file));
                while (found.find()) {
                    examples.add(asClass("Example" + examples.size(), found.group(1)));
                }
            }
        }
        assertFalse(examples.isEmpty());

        Path source = Files.writeString(folder.resolve("Examples.java"), SOURCE.formatted(String.join("\n", examples)));
        var said = new ByteArrayOutputStream();
        int status = ToolProvider.getSystemJavaCompiler().run(null, said, said,
            "-proc:none", "-cp", System.getProperty("java.class.path"), source.toString());
        assertEquals(0, status, said::toString);
    }

    /** An example is either an annotated method or a list of statements. */
    private static String asClass(String name, String markup) {
        String code = markup.replaceAll("^\\{@code|\\}$", "").replaceAll("(?m)^ *\\*", "").strip();
        String member = code.startsWith("@") ? code : "void run() throws Exception {\n" + code + "\n}";
        return "class " + name + " {\n" + member + "\n}";
    }
}
