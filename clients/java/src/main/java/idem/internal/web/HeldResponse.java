package idem.internal.web;

import static java.nio.charset.StandardCharsets.UTF_8;

import idem.Misuse;
import idem.Response;
import jakarta.servlet.http.HttpServletResponse;
import java.io.IOException;
import java.io.PrintWriter;
import java.util.ArrayList;
import java.util.List;
import java.util.Locale;
import java.util.Map;
import java.util.Objects;
import java.util.Set;
import java.util.TreeMap;
import java.util.TreeSet;
import org.springframework.web.util.ContentCachingResponseWrapper;

/**
 * Keeps the handler's response from the client until {@link #send}. Its status and headers go to the real response,
 * which sends nothing while the body is held back.
 */
final class HeldResponse extends ContentCachingResponseWrapper {
    /** Stands for sendError in a stored response, whose body is then the message. The container renders the page. */
    private static final Map.Entry<String, String> ERROR_PAGE = Map.entry("idem-error-page", "true");
    private static final Set<String> NOT_STORED = Set.of("content-length", "transfer-encoding");

    private final HttpServletResponse real;
    private final Map<String, List<String>> outerHeaders;   // those of filters and interceptors
    private PrintWriter writer;
    private Response finished;

    HeldResponse(HttpServletResponse real) {
        super(real);
        this.real = real;
        outerHeaders = currentHeaders();
    }

    @Override
    public PrintWriter getWriter() throws IOException {
        if (writer == null) {
            setCharacterEncoding(getCharacterEncoding());   // as a container does, so that Content-Type names it
            writer = super.getWriter();
        }
        return writer;
    }

    @Override
    public boolean isCommitted() {
        return finished != null;
    }

    @Override
    public void sendError(int status) {
        sendError(status, null);
    }

    @Override
    public void sendError(int status, String message) {
        List<Map.Entry<String, String>> headers = ownHeaders();
        headers.add(ERROR_PAGE);
        setStatus(status);
        finishWith(Objects.requireNonNullElse(message, "").getBytes(UTF_8), headers);
    }

    @Override
    public void sendRedirect(String location) {
        sendRedirect(location, SC_FOUND, true);
    }

    /** This and the next two override methods of Servlet 6.1. */
    public void sendRedirect(String location, int status) {
        sendRedirect(location, status, true);
    }

    public void sendRedirect(String location, boolean clearBuffer) {
        sendRedirect(location, SC_FOUND, clearBuffer);
    }

    public void sendRedirect(String location, int status, boolean clearBuffer) {
        setStatus(status);
        setHeader("Location", location);
        finishWith(clearBuffer ? new byte[0] : body(), ownHeaders());
    }

    /** The handler has returned. */
    void finish() {
        if (real.isCommitted()) {
            throw new Misuse("an @Idempotent method has sent its response before the commit; "
                + "write to the response that Spring passes, and don't unwrap it");
        }
        if (finished == null) {
            finishWith(body(), ownHeaders());
        }
    }

    /** Only after {@link #finish}. */
    Response toResponse() {
        return finished;
    }

    boolean isRefusal() {
        return finished != null && finished.status() / 100 == 4;
    }

    /** Takes back all that the handler has set. */
    void discard() {
        if (!real.isCommitted()) {
            real.reset();
            setHeaders(entriesOf(outerHeaders));
        }
    }

    /** Sends the first response and its replays alike. */
    void send(Response response) throws IOException {
        byte[] body = response.body();
        real.setStatus(response.status());
        setHeaders(response.headers().stream().filter(header -> !header.equals(ERROR_PAGE)).toList());
        if (response.headers().contains(ERROR_PAGE)) {
            real.sendError(response.status(), body.length == 0 ? null : new String(body, UTF_8));
        } else if (body.length > 0) {
            real.setContentLength(body.length);
            real.getOutputStream().write(body);
        }
    }

    private void finishWith(byte[] body, List<Map.Entry<String, String>> headers) {
        if (finished != null) {
            throw new IllegalStateException("sendError or sendRedirect has already ended this response");
        }
        finished = new Response(getStatus(), body, headers);
    }

    private byte[] body() {
        if (writer != null) {
            writer.flush();
        }
        return getContentAsByteArray();
    }

    /** Those that the handler has added or changed. Filters set theirs again for a replay. */
    private List<Map.Entry<String, String>> ownHeaders() {
        Map<String, List<String>> headers = currentHeaders();
        headers.entrySet().removeAll(outerHeaders.entrySet());
        headers.keySet().removeIf(name -> NOT_STORED.contains(name.toLowerCase(Locale.ROOT)));
        return entriesOf(headers);
    }

    private Map<String, List<String>> currentHeaders() {
        Map<String, List<String>> headers = new TreeMap<>(String.CASE_INSENSITIVE_ORDER);
        for (String name : real.getHeaderNames()) {
            headers.put(name, List.copyOf(real.getHeaders(name)));
        }
        if (real.getContentType() != null) {    // Tomcat does not list it
            headers.put("Content-Type", List.of(real.getContentType()));
        }
        return headers;
    }

    /** The first value of each name replaces those that the real response has. */
    private void setHeaders(List<Map.Entry<String, String>> headers) {
        Set<String> seen = new TreeSet<>(String.CASE_INSENSITIVE_ORDER);
        for (Map.Entry<String, String> header : headers) {
            if (seen.add(header.getKey())) {
                real.setHeader(header.getKey(), header.getValue());
            } else {
                real.addHeader(header.getKey(), header.getValue());
            }
        }
    }

    private static List<Map.Entry<String, String>> entriesOf(Map<String, List<String>> headers) {
        List<Map.Entry<String, String>> entries = new ArrayList<>();
        headers.forEach((name, values) -> values.forEach(value -> entries.add(Map.entry(name, value))));
        return entries;
    }
}
