package idem.internal.requests;

import java.lang.reflect.Method;
import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.Optional;
import java.util.Set;
import java.util.stream.Stream;

/** Reads the status of an HTTP client's response or exception. It goes by name, since each library may be absent. */
final class HttpStatuses {
    /** The types of responses, and the getters that lead to their status. */
    private static final Map<String, List<String>> RESPONSES = Map.of(
        "java.net.http.HttpResponse", List.of("statusCode"),
        "org.springframework.http.ResponseEntity", List.of("getStatusCode", "value"),
        "org.springframework.http.client.ClientHttpResponse", List.of("getStatusCode", "value"),
        "okhttp3.Response", List.of("code"),
        "org.apache.hc.core5.http.HttpResponse", List.of("getCode"),
        "org.apache.http.HttpResponse", List.of("getStatusLine", "getStatusCode"));

    /** The getters of the response before this one. Spring's and Apache's responses don't tell of a redirect. */
    private static final Map<String, String> EARLIER_RESPONSES = Map.of(
        "java.net.http.HttpResponse", "previousResponse",
        "okhttp3.Response", "priorResponse");

    private static final List<List<String>> ERROR_GETTERS = List.of(
        List.of("getStatusCode"),               // Stripe's and Twilio's SDKs, version 1 of AWS's, and Apache's client
        List.of("getStatusCode", "value"),      // Spring's clients
        List.of("status"),                      // Feign
        List.of("statusCode"));                 // version 2 of AWS's SDK

    private HttpStatuses() { }

    /** Empty unless the result is a response of a known client. */
    static Optional<Integer> ofResponse(Object result) throws ReflectiveOperationException {
        Class<?> type = typeAmong(RESPONSES.keySet(), result);
        return type == null ? Optional.empty() : read(result, type, RESPONSES.get(type.getName()));
    }

    /** The statuses that the client has followed up with another request, as far as its response tells. */
    static List<Integer> before(Object response) throws ReflectiveOperationException {
        List<Integer> statuses = new ArrayList<>();
        for (Object earlier = earlierThan(response); earlier != null; earlier = earlierThan(earlier)) {
            ofResponse(earlier).ifPresent(statuses::add);
        }
        return statuses;
    }

    static Optional<Integer> ofError(Throwable error) {
        return ERROR_GETTERS.stream().flatMap(getters -> tryToRead(error, getters).stream()).findFirst();
    }

    private static Object earlierThan(Object response) throws ReflectiveOperationException {
        Class<?> type = typeAmong(EARLIER_RESPONSES.keySet(), response);
        Object earlier = type == null ? null : type.getMethod(EARLIER_RESPONSES.get(type.getName())).invoke(response);
        return earlier instanceof Optional<?> optional ? optional.orElse(null) : earlier;
    }

    private static Optional<Integer> tryToRead(Throwable error, List<String> getters) {
        try {
            return read(error, error.getClass(), getters);
        } catch (ReflectiveOperationException | LinkageError noSuchGetter) {
            return Optional.empty();
        }
    }

    /** By the declared types, since the classes behind them may be private. */
    private static Optional<Integer> read(Object holder, Class<?> type, List<String> getters)
            throws ReflectiveOperationException {
        if (holder == null || getters.isEmpty()) {
            return holder instanceof Integer status && status >= 100 && status <= 599
                ? Optional.of(status) : Optional.empty();
        }
        Method getter = type.getMethod(getters.getFirst());
        return read(getter.invoke(holder), getter.getReturnType(), getters.subList(1, getters.size()));
    }

    /** Null if the object has none of the types with these names. */
    private static Class<?> typeAmong(Set<String> names, Object object) {
        return typesOf(object.getClass()).filter(type -> names.contains(type.getName())).findFirst().orElse(null);
    }

    private static Stream<Class<?>> typesOf(Class<?> type) {
        Stream<Class<?>> parents = Stream.concat(Stream.of(type.getSuperclass()), Stream.of(type.getInterfaces()));
        return Stream.concat(Stream.of(type), parents.filter(Objects::nonNull).flatMap(HttpStatuses::typesOf));
    }
}
