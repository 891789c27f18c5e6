package idem.store;

import jakarta.servlet.Filter;
import jakarta.servlet.FilterChain;
import jakarta.servlet.ReadListener;
import jakarta.servlet.ServletException;
import jakarta.servlet.ServletInputStream;
import jakarta.servlet.ServletRequest;
import jakarta.servlet.ServletResponse;
import jakarta.servlet.http.HttpServletRequest;
import jakarta.servlet.http.HttpServletRequestWrapper;
import java.io.IOException;
import java.util.concurrent.atomic.AtomicLong;
import org.springframework.stereotype.Component;

/** With the header Meter, it counts the bytes that the application reads from the request's body. */
@Component
public class BodyMeter implements Filter {
    private final AtomicLong count = new AtomicLong();

    private final class MeteredStream extends ServletInputStream {
        private final ServletInputStream body;

        MeteredStream(ServletInputStream body) {
            this.body = body;
        }

        @Override
        public int read() throws IOException {
            int value = body.read();
            count.addAndGet(value < 0 ? 0 : 1);
            return value;
        }

        @Override
        public int read(byte[] target, int offset, int length) throws IOException {
            int size = body.read(target, offset, length);
            count.addAndGet(Math.max(size, 0));
            return size;
        }

        @Override
        public boolean isFinished() {
            return body.isFinished();
        }

        @Override
        public boolean isReady() {
            return body.isReady();
        }

        @Override
        public void setReadListener(ReadListener listener) {
            body.setReadListener(listener);
        }
    }

    /** Of the latest request with that header. */
    public long bytesRead() {
        return count.get();
    }

    @Override
    public void doFilter(ServletRequest request, ServletResponse response, FilterChain chain)
            throws IOException, ServletException {
        var http = (HttpServletRequest) request;
        if (http.getHeader("Meter") == null) {
            chain.doFilter(request, response);
            return;
        }
        count.set(0);
        chain.doFilter(new HttpServletRequestWrapper(http) {
            @Override
            public ServletInputStream getInputStream() throws IOException {
                return new MeteredStream(super.getInputStream());
            }
        }, response);
    }
}
