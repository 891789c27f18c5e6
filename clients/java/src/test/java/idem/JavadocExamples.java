package idem;

import static org.junit.jupiter.api.Assertions.assertEquals;

import java.io.ByteArrayOutputStream;
import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.List;
import java.util.regex.Pattern;
import javax.tools.ToolProvider;

/** Takes the examples out of doc comments, and compiles them. */
final class JavadocExamples {
    private static final Pattern EXAMPLE = Pattern.compile("<pre>(.*?)</pre>", Pattern.DOTALL);

    private JavadocExamples() { }

    static List<String> of(Path file) throws IOException {
        return EXAMPLE.matcher(Files.readString(file)).results()
            .map(found -> found.group(1).replaceAll("^\\{@code|\\}$", "").replaceAll("(?m)^ *\\*", "").strip())
            .toList();
    }

    /** Writes the file, and leaves its classes beside it. */
    static void compile(Path file, String source) throws IOException {
        Files.writeString(file, source);
        var said = new ByteArrayOutputStream();
        int status = ToolProvider.getSystemJavaCompiler().run(null, said, said,
            "-proc:none", "-cp", System.getProperty("java.class.path"), file.toString());
        assertEquals(0, status, said::toString);
    }
}
