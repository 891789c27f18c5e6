package idem.internal.web;

import static java.nio.charset.StandardCharsets.ISO_8859_1;

import idem.Misuse;
import jakarta.servlet.AsyncContext;
import jakarta.servlet.ReadListener;
import jakarta.servlet.ServletInputStream;
import jakarta.servlet.ServletRequest;
import jakarta.servlet.ServletResponse;
import jakarta.servlet.http.HttpServletRequest;
import jakarta.servlet.http.HttpServletRequestWrapper;
import java.io.BufferedReader;
import java.io.ByteArrayInputStream;
import java.io.IOException;
import java.io.InputStreamReader;
import java.util.Objects;
import org.springframework.util.MultiValueMap;
import org.springframework.web.multipart.MultipartFile;
import org.springframework.web.multipart.MultipartRequest;
import org.springframework.web.multipart.support.StandardMultipartHttpServletRequest;

/** The request as the handler sees it: its body can still be read, and it can't become asynchronous. */
final class BufferedRequest extends HttpServletRequestWrapper {
    private final ByteArrayInputStream body;
    private BufferedReader reader;

    private BufferedRequest(HttpServletRequest request, byte[] body) {
        super(request);
        this.body = new ByteArrayInputStream(body);
    }

    /** Handlers look for files with instanceof or a cast, so Spring's multipart request stays the outermost. */
    static HttpServletRequest of(HttpServletRequest request, byte[] body) {
        var buffered = new BufferedRequest(request, body);
        if (request.getClass() != StandardMultipartHttpServletRequest.class) {
            return buffered;
        }
        return new StandardMultipartHttpServletRequest(buffered) {
            /** An interceptor may have removed or replaced some of the files that were sent. */
            @Override
            protected MultiValueMap<String, MultipartFile> getMultipartFiles() {
                return ((MultipartRequest) request).getMultiFileMap();
            }
        };
    }

    @Override
    public ServletInputStream getInputStream() {
        return new ServletInputStream() {
            @Override
            public int read() {
                return body.read();
            }

            @Override
            public int read(byte[] target, int offset, int length) {
                return body.read(target, offset, length);
            }

            @Override
            public boolean isFinished() {
                return body.available() == 0;
            }

            @Override
            public boolean isReady() {
                return true;
            }

            @Override
            public void setReadListener(ReadListener listener) {
                throw notSynchronous();
            }
        };
    }

    @Override
    public BufferedReader getReader() throws IOException {
        if (reader == null) {
            String encoding = Objects.requireNonNullElse(getCharacterEncoding(), ISO_8859_1.name());
            reader = new BufferedReader(new InputStreamReader(body, encoding));
        }
        return reader;
    }

    @Override
    public AsyncContext startAsync() {
        throw notSynchronous();
    }

    @Override
    public AsyncContext startAsync(ServletRequest request, ServletResponse response) {
        throw notSynchronous();
    }

    private static Misuse notSynchronous() {
        return new Misuse("an @Idempotent method can't have an asynchronous or streaming result, "
            + "since its response is stored before the commit; return the finished body");
    }
}
