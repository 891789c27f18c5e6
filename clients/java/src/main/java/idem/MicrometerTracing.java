package idem;

import static java.nio.charset.StandardCharsets.ISO_8859_1;

import io.micrometer.tracing.Span;
import io.micrometer.tracing.Tracer;
import io.micrometer.tracing.propagation.Propagator;
import java.util.HashMap;
import java.util.Map;

/** For an application that has Micrometer Tracing, with either of its bridges. */
record MicrometerTracing(Tracer tracer, Propagator propagator) implements Tracing {
    @Override
    public Map<String, String> headers() {
        Map<String, String> headers = new HashMap<>();
        Span span = tracer.currentSpan();
        if (span != null) {
            propagator.inject(span.context(), headers, Map::put);
        }
        headers.keySet().retainAll(Event.TRACE_HEADERS);
        return headers;
    }

    @Override
    @SuppressWarnings("try")    // the scope only has to be closed
    public void apply(String consumer, Message message, Inbox.Effect effect) throws Exception {
        Span.Builder builder = message.header("traceparent") == null
            ? tracer.spanBuilder()
            : propagator.extract(message, MicrometerTracing::traceHeader);
        Span span = builder.name("process " + message.topic()).kind(Span.Kind.CONSUMER)
            .tag("messaging.system", "kafka").tag("messaging.destination.name", message.topic())
            .tag("idem.consumer", consumer).start();
        try (Tracer.SpanInScope ignored = tracer.withSpan(span)) {
            effect.apply(message);
        } catch (Exception error) {
            span.tag("error.type", Fault.nameOf(error)).error(Origin.of(error));
            throw error;
        } finally {
            span.end();
        }
    }

    private static String traceHeader(Message message, String name) {
        byte[] value = Event.TRACE_HEADERS.contains(name) ? message.header(name) : null;
        return value == null ? null : new String(value, ISO_8859_1);
    }
}
