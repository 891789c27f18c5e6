package idem.internal.web;

import idem.Misuse;
import idem.Request.Mode;
import jakarta.servlet.ServletException;
import jakarta.servlet.ServletInputStream;
import jakarta.servlet.http.HttpServletRequest;
import java.io.IOException;
import java.util.Locale;
import java.util.Objects;
import org.springframework.http.MediaType;
import org.springframework.web.multipart.MultipartRequest;
import org.springframework.web.util.WebUtils;

/** The body that the handler will read, and the bytes that stand for it in the request's hash. */
record RequestContent(byte[] body, byte[] toHash, Mode mode) {
    static RequestContent read(HttpServletRequest request, BodyLimit limit)
            throws IOException, ServletException, BodyLimit.Exceeded {
        MultipartRequest multipart = WebUtils.getNativeRequest(request, MultipartRequest.class);
        if (multipart != null) {
            return ofMultipart(request, Form.of(request, multipart));
        }
        limit.check(request.getContentLengthLong());
        String type = mediaTypeOf(request);
        if (type.equals(MediaType.APPLICATION_FORM_URLENCODED_VALUE)) {
            Form form = Form.of(request);
            if (!form.isEmpty()) {
                return ofForm(request, form, limit);
            }
        }
        byte[] body = readBody(request, limit);
        boolean isJson = type.equals(MediaType.APPLICATION_JSON_VALUE) || type.endsWith("+json");
        return new RequestContent(body, body, isJson ? Mode.EXACT : Mode.RAW);
    }

    /** A form without parts is only its closing boundary, and so shorter than the header that names the boundary. */
    private static RequestContent ofMultipart(HttpServletRequest request, Form form) {
        if (form.isEmpty() && (isChunked(request)
                || request.getContentLengthLong() > request.getContentType().length())) {
            throw consumed();
        }
        return new RequestContent(new byte[0], form.toHash(), Mode.RAW);
    }

    /** The container or a filter has read the form, so without a Content-Length, only its fields tell its size. */
    private static RequestContent ofForm(HttpServletRequest request, Form form, BodyLimit limit)
            throws BodyLimit.Exceeded {
        byte[] body = form.urlEncoded();
        if (request.getContentLengthLong() < 0) {
            limit.check(body.length);
        }
        return new RequestContent(body, form.toHash(), Mode.RAW);
    }

    private static byte[] readBody(HttpServletRequest request, BodyLimit limit) throws IOException, BodyLimit.Exceeded {
        ServletInputStream stream = request.getInputStream();
        boolean hadBody = request.getContentLengthLong() > 0 || isChunked(request) && stream.isFinished();
        byte[] body = limit.read(stream);
        if (body.length == 0 && hadBody) {
            throw consumed();
        }
        return body;
    }

    private static boolean isChunked(HttpServletRequest request) {
        return request.getHeader("Transfer-Encoding") != null;
    }

    /** A malformed header is left for Spring to refuse. */
    private static String mediaTypeOf(HttpServletRequest request) {
        String header = Objects.requireNonNullElse(request.getContentType(), "");
        return header.split(";", 2)[0].strip().toLowerCase(Locale.ROOT);
    }

    private static Misuse consumed() {
        return new Misuse("the body of this request has already been read, so @Idempotent can't tell it from another; "
            + "a filter that reads the body must pass on a request from which it can be read again");
    }
}
