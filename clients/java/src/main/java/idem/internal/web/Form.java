package idem.internal.web;

import static java.nio.charset.StandardCharsets.UTF_8;

import idem.internal.common.Json;
import jakarta.servlet.ServletException;
import jakarta.servlet.http.HttpServletRequest;
import jakarta.servlet.http.Part;
import java.io.IOException;
import java.io.InputStream;
import java.io.OutputStream;
import java.net.URLDecoder;
import java.net.URLEncoder;
import java.nio.charset.Charset;
import java.security.DigestInputStream;
import java.security.MessageDigest;
import java.security.NoSuchAlgorithmException;
import java.util.ArrayList;
import java.util.Arrays;
import java.util.HexFormat;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Map;
import java.util.StringJoiner;
import java.util.TreeMap;
import org.springframework.web.multipart.MultipartFile;
import org.springframework.web.multipart.MultipartRequest;

/** The fields and files of a form, which stay the same when a client encodes it again with another boundary. */
final class Form {
    private final Map<String, List<String>> fields = new LinkedHashMap<>();
    private final Map<String, List<List<String>>> parts = new TreeMap<>();
    private final Charset charset;

    private Form(HttpServletRequest request) {
        request.getParameterMap().forEach((name, values) -> fields.put(name, Arrays.asList(values)));
        charset = request.getCharacterEncoding() == null ? UTF_8 : Charset.forName(request.getCharacterEncoding());
    }

    static Form of(HttpServletRequest request) {
        var form = new Form(request);
        if (request.getQueryString() != null) {
            for (String parameter : request.getQueryString().split("&")) {
                form.dropFirstValue(URLDecoder.decode(parameter.split("=", 2)[0], UTF_8));
            }
        }
        return form;
    }

    static Form of(HttpServletRequest request, MultipartRequest multipart) throws IOException, ServletException {
        Form form = of(request);
        for (List<MultipartFile> files : multipart.getMultiFileMap().values()) {
            for (MultipartFile file : files) {
                form.addPart(file.getName(), file.getOriginalFilename(), file.getInputStream());
            }
        }
        for (Part part : request.getParts()) {
            if (part.getSubmittedFileName() == null) {      // a @RequestPart need not be text, or a parameter
                form.addPart(part.getName(), null, part.getInputStream());
            }
        }
        return form;
    }

    boolean isEmpty() {
        return fields.isEmpty() && parts.isEmpty();
    }

    byte[] toHash() {
        return Json.text(List.of(new TreeMap<>(fields), parts)).getBytes(UTF_8);
    }

    /** For a handler that reads the body, which the container has consumed to find the fields. */
    byte[] urlEncoded() {
        var body = new StringJoiner("&");
        fields.forEach((name, values) -> {
            for (String value : values) {
                body.add(value == null ? encode(name) : encode(name) + "=" + encode(value));
            }
        });
        return body.toString().getBytes(UTF_8);
    }

    private String encode(String text) {
        return URLEncoder.encode(text, charset);
    }

    /** Among a request's parameters, the values of the query come before those of the body. */
    private void dropFirstValue(String field) {
        fields.computeIfPresent(field, (name, values) -> values.size() > 1 ? values.subList(1, values.size()) : null);
    }

    private void addPart(String field, String fileName, InputStream content) throws IOException {
        parts.computeIfAbsent(field, name -> new ArrayList<>()).add(Arrays.asList(fileName, digestOf(content)));
    }

    private static String digestOf(InputStream content) throws IOException {
        try (var stream = new DigestInputStream(content, MessageDigest.getInstance("SHA-256"))) {
            stream.transferTo(OutputStream.nullOutputStream());
            return HexFormat.of().formatHex(stream.getMessageDigest().digest());
        } catch (NoSuchAlgorithmException impossible) {
            throw new IllegalStateException("every JVM has SHA-256", impossible);
        }
    }
}
