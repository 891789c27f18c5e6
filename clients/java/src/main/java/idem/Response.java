package idem;

import static java.nio.charset.StandardCharsets.UTF_8;

import idem.internal.common.Json;
import idem.internal.common.Responses;
import java.util.Arrays;
import java.util.List;
import java.util.Map;
import org.springframework.http.ResponseEntity;

/**
 * An immutable HTTP response, which idem stores with the idempotency key and replays to retries. Your handler returns
 * one, and you send the one that {@link Idem#once(String, Request, Idem.Work) Idem.once} or
 * {@link Call#run(Request, Object) Call.run} returns, usually with {@link #toEntity}.
 *
 * <pre>{@code
 * Response json = Response.json(201, Map.of("order", orderId));
 *
 * Response withLocation = new Response(201, json.body(), List.of(
 *     Map.entry("Content-Type", "application/json"),
 *     Map.entry("Location", "/orders/" + orderId)));
 *
 * Response csv = new Response(200, "item,price\ntea,4.90\n".getBytes(StandardCharsets.UTF_8),
 *     List.of(Map.entry("Content-Type", "text/csv; charset=utf-8")));
 * }</pre>
 */
public final class Response {
    private static final byte[] PROBLEM_START = ("{\"type\":\"" + Responses.PROBLEM_TYPE).getBytes(UTF_8);
    private static final Map.Entry<String, String> JSON = Map.entry("content-type", "application/json");

    private final int status;
    private final byte[] body;
    private final List<Map.Entry<String, String>> headers;

    /**
     * Creates a response with any body and headers, such as a {@code Location} header or a body that is not JSON.
     *
     * <pre>{@code
     * Response created = new Response(201, "Thank you".getBytes(StandardCharsets.UTF_8), List.of(
     *     Map.entry("Content-Type", "text/plain; charset=utf-8"),
     *     Map.entry("Location", "/orders/" + orderId)));
     * }</pre>
     *
     * @param status the HTTP status. A handler must not return a 5xx, and should throw an exception instead
     * @param body the bytes of the body, which are copied, or an empty array for none. A body over the database's
     *     {@code idem.max_response_bytes}, 1 MB by default, is sent once but not replayed
     * @param headers the names and values of the headers, in which a name may repeat. No {@code Content-Type} is added.
     *     {@code Set-Cookie} is not stored, so only the first response has it. A NUL or half of a surrogate pair in
     *     another header is refused when the response is stored
     */
    public Response(int status, byte[] body, List<Map.Entry<String, String>> headers) {
        this.status = status;
        this.body = body.clone();
        this.headers = List.copyOf(headers);
    }

    /**
     * Creates a response with a JSON body and the header {@code content-type: application/json}. For further headers,
     * use {@link #Response(int, byte[], List) the constructor}.
     *
     * <p>The package's own Jackson mapper follows annotations, but not {@code spring.jackson.*}. If you need those
     * settings, pass the text that your mapper has written. {@link IdemAutoConfiguration} describes its format.
     *
     * @param status the HTTP status. A handler must not return a 5xx, and should throw an exception instead
     * @param document the body. A {@code String} or a {@code byte[]} must be JSON already, and Jackson writes any other
     *     object, such as a record or a {@code Map}
     * @return a new response
     * @throws IllegalArgumentException if the object has a NaN or an infinite number
     * @throws Misuse if its JSON would reveal a field with {@code @JsonIgnore}, or would lack all its values
     */
    public static Response json(int status, Object document) {
        byte[] body = document instanceof byte[] bytes ? bytes : Json.document(document).getBytes(UTF_8);
        return new Response(status, body, List.of(JSON));
    }

    /**
     * Returns the HTTP status.
     *
     * @return the status, such as 201
     */
    public int status() {
        return status;
    }

    /**
     * Returns the body.
     *
     * @return a copy of its bytes, which is empty if there is no body
     */
    public byte[] body() {
        return body.clone();
    }

    /**
     * Returns the headers. A replayed response also has {@code idempotent-replayed: true}.
     *
     * @return an unmodifiable list of names and values
     */
    public List<Map.Entry<String, String>> headers() {
        return headers;
    }

    /**
     * Returns the code of a problem document (RFC 9457) that idem has made, which tells its responses from yours.
     *
     * @return a code such as {@code operation_in_progress}, {@code idempotency_key_reused} or
     *     {@code operation_uncertain}, or null for any other response, and always for a 2xx other than 202
     */
    public String code() {
        if (status / 100 == 2 && status != 202) {   // a success, whose body may echo the client's text
            return null;
        }
        int length = PROBLEM_START.length;
        if (body.length < length || !Arrays.equals(body, 0, length, PROBLEM_START, 0, length)) {
            return null;
        }
        return Json.read(new String(body, UTF_8), Responses.Problem.class).code();
    }

    /**
     * Converts this response to what a Spring controller returns. This method needs {@code spring-web}.
     *
     * @return an entity with the same status, headers and body
     */
    public ResponseEntity<byte[]> toEntity() {
        ResponseEntity.BodyBuilder entity = ResponseEntity.status(status);
        for (Map.Entry<String, String> header : headers) {
            entity.header(header.getKey(), header.getValue());
        }
        return entity.body(body());
    }
}
