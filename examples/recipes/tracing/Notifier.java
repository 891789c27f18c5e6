package shop.tracing;

import idem.Attempt;
import idem.Call;
import idem.Idem;
import io.micrometer.tracing.Span;
import io.micrometer.tracing.Tracer;
import io.micrometer.tracing.propagation.Propagator;
import java.time.Duration;
import java.util.HashMap;
import java.util.Map;
import java.util.Objects;
import java.util.Set;
import org.springframework.beans.factory.annotation.Value;
import org.springframework.context.SmartLifecycle;
import org.springframework.context.annotation.Bean;
import org.springframework.stereotype.Component;

/** Schedules an SMS, and sends it in a span of the trace that scheduled it. */
@Component
class Notifier {
    record Sms(String phone, Map<String, String> trace) { }

    private final Tracer tracer;
    private final Propagator propagator;
    private final Gateway gateway;
    private final Call<Sms, String> sms;

    Notifier(Idem idem, Tracer tracer, Propagator propagator, Gateway gateway,
            @Value("${idem.namespace}") String namespace) {
        this.tracer = tracer;
        this.propagator = propagator;
        this.gateway = gateway;
        sms = idem.call("sms", Sms.class).namespace(namespace).timeout(Duration.ofSeconds(10))
            .send(this::send).build();
    }

    void notify(String orderId, String phone) {
        Map<String, String> headers = new HashMap<>();
        Span current = tracer.currentSpan();
        if (current != null) {
            propagator.inject(current.context(), headers, Map::put);
        }
        headers.keySet().retainAll(Set.of("traceparent", "tracestate"));    // operators can read a call's context
        sms.schedule("order-sms", orderId, new Sms(phone, headers));
    }

    private String send(Attempt<Sms> attempt, Duration left) throws Exception {
        Map<String, String> headers = Objects.requireNonNullElse(attempt.context().trace(), Map.of());
        Span span = propagator.extract(headers, Map::get).name("send sms").start();
        try (Tracer.SpanInScope _ = tracer.withSpan(span)) {
            return gateway.send(attempt.context().phone(), left);
        } finally {
            span.end();
        }
    }

    @Bean
    SmartLifecycle smsWorker() {
        return sms.work(8);
    }
}
