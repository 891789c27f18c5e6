package idem.internal.web;

import static java.nio.charset.StandardCharsets.UTF_8;

import idem.Response;
import java.io.IOException;
import java.io.InputStream;
import java.util.List;
import java.util.Map;
import org.springframework.util.unit.DataSize;

/** The size of the largest body that the wrapper takes into the heap. */
public record BodyLimit(int bytes) {
    private static final String PROPERTY = "idem.max-body-size";
    private static final String PROBLEM = """
        {"title":"Content Too Large","status":413,"detail":"The body of the request is too large."}""";

    /** The message is for the log. */
    static final class Exceeded extends Exception {
        private static final long serialVersionUID = 1;

        private Exceeded(int bytes) {
            super("the request's body has more than " + bytes + " bytes; to accept it, raise the property " + PROPERTY);
        }

        Response response() {
            return new Response(413, PROBLEM.getBytes(UTF_8),
                List.of(Map.entry("content-type", "application/problem+json")));
        }
    }

    /** A negative size means no limit, as in Spring's own properties. No array is longer than an int can count. */
    public static BodyLimit of(DataSize size) {
        long bytes = size.toBytes();
        return new BodyLimit(bytes < 0 || bytes > Integer.MAX_VALUE ? Integer.MAX_VALUE : (int) bytes);
    }

    void check(long length) throws Exceeded {
        if (length > bytes) {
            throw new Exceeded(bytes);
        }
    }

    /** Stops at the first byte past the limit. */
    byte[] read(InputStream stream) throws IOException, Exceeded {
        byte[] body = stream.readNBytes(bytes);
        if (body.length == bytes && stream.read() >= 0) {
            throw new Exceeded(bytes);
        }
        return body;
    }
}
