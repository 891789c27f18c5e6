package idem.internal.common;

import static idem.internal.common.Redaction.redacted;
import static java.nio.charset.StandardCharsets.ISO_8859_1;

import idem.Inbox;
import idem.Message;
import io.micrometer.tracing.Span;
import io.micrometer.tracing.Tracer;
import io.micrometer.tracing.propagation.Propagator;
import java.util.HashMap;
import java.util.Map;
import java.util.concurrent.atomic.AtomicBoolean;
import org.apache.commons.logging.LogFactory;

/** For an application that has Micrometer Tracing, with either of its bridges. */
public final class MicrometerTracing implements Tracing {
    private final Tracer tracer;
    private final Propagator propagator;
    private final AtomicBoolean warned = new AtomicBoolean();

    public MicrometerTracing(Tracer tracer, Propagator propagator) {
        this.tracer = tracer;
        this.propagator = propagator;
    }

    @Override
    public Map<String, String> headers() {
        Map<String, String> headers = new HashMap<>();
        Span span = tracer.currentSpan();
        if (span != null) {
            bestEffort(() -> propagator.inject(span.context(), headers, Map::put));
        }
        headers.keySet().retainAll(HEADERS);
        return headers;
    }

    @Override
    public void apply(String consumer, Message message, Inbox.Effect effect) throws Exception {
        Span span = start(consumer, message);
        if (span == null) {
            effect.apply(message);
            return;
        }
        try (Tracer.SpanInScope _ = tracer.withSpan(span)) {
            effect.apply(message);
        } catch (Exception error) {
            span.tag("error.type", Fault.nameOf(error)).error(redacted(error));
            throw error;
        } finally {
            bestEffort(span::end);
        }
    }

    /** Null if tracing fails. */
    private Span start(String consumer, Message message) {
        try {
            Span.Builder builder = message.header("traceparent") == null
                ? tracer.spanBuilder()
                : propagator.extract(message, MicrometerTracing::traceHeader);
            return builder.name("process " + message.topic()).kind(Span.Kind.CONSUMER)
                .tag("messaging.system", "kafka").tag("messaging.destination.name", message.topic())
                .tag("idem.consumer", consumer).start();
        } catch (RuntimeException error) {
            warnOnce(error);
            return null;
        }
    }

    /** A fault of tracing must change no outcome. */
    private void bestEffort(Runnable step) {
        try {
            step.run();
        } catch (RuntimeException error) {
            warnOnce(error);
        }
    }

    private void warnOnce(RuntimeException error) {
        if (!warned.getAndSet(true)) {
            LogFactory.getLog("idem").warn("tracing has failed, so traces may be incomplete", redacted(error));
        }
    }

    private static String traceHeader(Message message, String name) {
        byte[] value = HEADERS.contains(name) ? message.header(name) : null;
        return value == null ? null : new String(value, ISO_8859_1);
    }
}
