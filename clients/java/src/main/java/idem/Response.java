package idem;

import static idem.Redaction.safeToLog;
import static java.nio.charset.StandardCharsets.UTF_8;

import java.sql.ResultSet;
import java.sql.SQLException;
import java.util.Arrays;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import org.springframework.http.ResponseEntity;

/** What is sent to the client. Send status, headers and body unchanged. */
public final class Response {
    private static final String PROBLEM_TYPE = "urn:idem:problem:";
    private static final byte[] PROBLEM_START = ("{\"type\":\"" + PROBLEM_TYPE).getBytes(UTF_8);
    private static final Map.Entry<String, String> JSON = Map.entry("content-type", "application/json");
    private static final Map.Entry<String, String> PROBLEM = Map.entry("content-type", "application/problem+json");

    private record Problem(String type, String title, int status, String detail, String code) { }

    private final int status;
    private final byte[] body;
    private final List<Map.Entry<String, String>> headers;

    public Response(int status, byte[] body, List<Map.Entry<String, String>> headers) {
        this.status = status;
        this.body = body.clone();
        this.headers = List.copyOf(headers);
    }

    /** A String or a byte[] is taken as JSON text. Jackson writes anything else. */
    public static Response json(int status, Object document) {
        byte[] body = document instanceof byte[] bytes
            ? bytes
            : Json.argument("the response's document", document).getBytes(UTF_8);
        return new Response(status, body, List.of(JSON));
    }

    public int status() {
        return status;
    }

    public byte[] body() {
        return body.clone();
    }

    public List<Map.Entry<String, String>> headers() {
        return headers;
    }

    /** The code of one of idem's problem documents, such as operation_in_progress; or else null. */
    public String code() {
        int length = PROBLEM_START.length;
        if (body.length < length || !Arrays.equals(body, 0, length, PROBLEM_START, 0, length)) {
            return null;
        }
        return Json.read(new String(body, UTF_8), Problem.class).code();
    }

    /** What a controller returns. Only this method needs spring-web. */
    public ResponseEntity<byte[]> toEntity() {
        ResponseEntity.BodyBuilder entity = ResponseEntity.status(status);
        for (Map.Entry<String, String> header : headers) {
            entity.header(header.getKey(), header.getValue());
        }
        return entity.body(body());
    }

    /** Checks what that callback has returned. */
    static Response returnedBy(String callback, Response response) {
        if (response == null) {
            throw safeToLog(new NullPointerException(
                callback + " must return a Response, such as Response.json(201, order), not null"));
        }
        return response;
    }

    static Response problem(int status, String code, String title, String detail) {
        var problem = new Problem(PROBLEM_TYPE + code, title, status, detail, code);
        return new Response(status, Json.text(problem).getBytes(UTF_8), List.of(PROBLEM));
    }

    static Response tryAgain() {
        Response problem = problem(503, "try_again", "Try again", "Send the same request again, with the same key.");
        return new Response(503, problem.body, List.of(PROBLEM, Map.entry("retry-after", "1")));
    }

    /** Of a row with the columns status, headers and body. */
    static Response of(ResultSet row) throws SQLException {
        String[][] pairs = Json.read(row.getString("headers"), String[][].class);
        return new Response(row.getInt("status"), Objects.requireNonNullElse(row.getBytes("body"), new byte[0]),
            Arrays.stream(pairs).map(pair -> Map.entry(pair[0], pair[1])).toList());
    }

    String headersAsJson() {
        return Json.text(headers.stream().map(header -> List.of(header.getKey(), header.getValue())).toList());
    }

    /** Such a response is not stored, or the retry would get it again. */
    boolean asksForRetry() {
        String code = code();
        return status == 429 || "operation_in_progress".equals(code) || "operation_uncertain".equals(code);
    }
}
