package idem.internal.common;

import static idem.internal.common.Redaction.safeToLog;
import static java.nio.charset.StandardCharsets.UTF_8;

import idem.Response;
import java.sql.ResultSet;
import java.sql.SQLException;
import java.util.Arrays;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.stream.Stream;

/** Makes the package's own responses, and converts those that are stored. */
public final class Responses {
    public static final String PROBLEM_TYPE = "urn:idem:problem:";

    private static final Map.Entry<String, String> PROBLEM = Map.entry("content-type", "application/problem+json");

    public record Problem(String type, String title, int status, String detail, String code) { }

    private Responses() { }

    /** Checks what that callback has returned. */
    public static Response returnedBy(String callback, Response response) {
        if (response == null) {
            throw safeToLog(new NullPointerException(
                callback + " must return a Response, such as Response.json(201, order), not null"));
        }
        return response;
    }

    public static Response problem(int status, String code, String title, String detail) {
        var problem = new Problem(PROBLEM_TYPE + code, title, status, detail, code);
        return new Response(status, Json.text(problem).getBytes(UTF_8), List.of(PROBLEM));
    }

    public static Response tryAgain() {
        Response problem = problem(503, "try_again", "Try again", "Send the same request again, with the same key.");
        return new Response(503, problem.body(), List.of(PROBLEM, Map.entry("retry-after", "1")));
    }

    /** Of a row with the columns status, headers and body. */
    public static Response of(ResultSet row) throws SQLException {
        String[][] pairs = Json.read(row.getString("headers"), String[][].class);
        return new Response(row.getInt("status"), bodyOf(row),
            Arrays.stream(pairs).map(pair -> Map.entry(pair[0], pair[1])).toList());
    }

    /** Of a reply with the status and the headers, whose row has the body. */
    public static Response of(Reply reply, ResultSet row) throws SQLException {
        return new Response(reply.number("status").intValue(), bodyOf(row), reply.headers());
    }

    private static byte[] bodyOf(ResultSet row) throws SQLException {
        return Objects.requireNonNullElse(row.getBytes("body"), new byte[0]);
    }

    /** The headers that are stored, as JSON. A cookie is a credential, so only the first response has it. */
    public static String storedHeaders(Response response) {
        List<List<String>> pairs = response.headers().stream().filter(header -> !isCookie(header))
            .map(header -> List.of(header.getKey(), header.getValue())).toList();
        return Storable.json("the response's headers", Json.text(pairs));
    }

    /** The first response, which has the headers of this reply, and its own cookies. */
    public static Response withStoredHeaders(Response original, Reply reply) {
        Stream<Map.Entry<String, String>> cookies = original.headers().stream().filter(Responses::isCookie);
        return new Response(original.status(), original.body(),
            Stream.concat(reply.headers().stream(), cookies).toList());
    }

    /** Such a response is not stored, or the retry would get it again. */
    public static boolean asksForRetry(Response response) {
        String code = response.code();
        return response.status() == 429 || "operation_in_progress".equals(code) || "operation_uncertain".equals(code);
    }

    public static boolean isCookie(Map.Entry<String, String> header) {
        return "set-cookie".equalsIgnoreCase(header.getKey());
    }
}
