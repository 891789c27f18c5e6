package idem;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertTrue;

import idem.conformance.Effect;
import idem.internal.common.MicrometerTracing;
import idem.internal.common.Tracing;
import io.micrometer.tracing.otel.bridge.OtelCurrentTraceContext;
import io.micrometer.tracing.otel.bridge.OtelPropagator;
import io.micrometer.tracing.otel.bridge.OtelTracer;
import io.opentelemetry.api.trace.StatusCode;
import io.opentelemetry.api.trace.Tracer;
import io.opentelemetry.context.propagation.ContextPropagators;
import io.opentelemetry.sdk.trace.ReadableSpan;
import io.opentelemetry.sdk.trace.SdkTracerProvider;
import jakarta.persistence.EntityManager;
import jakarta.persistence.EntityManagerFactory;
import java.util.ArrayList;
import java.util.List;
import java.util.function.Consumer;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.Test;
import org.springframework.orm.jpa.SharedEntityManagerCreator;

/** What a span gets, and that tracing changes no outcome. traces.pl follows a trace through Kafka. */
class TracingTest extends DatabaseCase {
    @AfterEach
    void endTracing() {
        idem.shared().traceWith(Tracing.NONE);
    }

    private static void traceWith(Consumer<ReadableSpan> atStart, Consumer<ReadableSpan> atEnd) {
        Tracer tracer =
            SdkTracerProvider.builder().addSpanProcessor(new SpanCallbacks(atStart, atEnd)).build().get("shop");
        idem.shared().traceWith(new MicrometerTracing(
            new OtelTracer(tracer, new OtelCurrentTraceContext(), event -> { }),
            new OtelPropagator(ContextPropagators.noop(), tracer)));
    }

    private static void fail(Object ignored) {
        throw new IllegalStateException("secret");
    }

    @Test
    void aFailedSpanHasNoMessage() {
        List<ReadableSpan> spans = new ArrayList<>();
        traceWith(span -> { }, spans::add);
        idem.inbox("c", TracingTest::fail).maxAttempts(1).handle(MESSAGE);
        var span = spans.get(0).toSpanData();
        assertEquals(StatusCode.ERROR, span.getStatus().getStatusCode());
        assertTrue(span.getEvents().toString().contains("IllegalStateException"), span.toString());
        assertFalse(span.toString().contains("secret"), span.toString());
    }

    @Test
    void aFailureAtTheFlushBelongsToTheSpanOfItsEffect() {
        List<StatusCode> spans = new ArrayList<>();
        traceWith(span -> { }, span -> spans.add(span.toSpanData().getStatus().getStatusCode()));
        EntityManager entities =
            SharedEntityManagerCreator.createSharedEntityManager(spring.getBean(EntityManagerFactory.class));
        idem.inbox("c", message -> entities.persist(new Effect("effect", "invalid"))).maxAttempts(1).handle(MESSAGE);
        assertEquals(List.of(StatusCode.ERROR), spans);
        assertEquals(1, count("idem.dead_letter WHERE error LIKE '23514%'"));
    }

    @Test
    void aFailingTracerChangesNothing() {
        for (Runnable setUp : List.<Runnable>of(
                () -> traceWith(TracingTest::fail, span -> { }), () -> traceWith(span -> { }, TracingTest::fail))) {
            empty();
            setUp.run();
            idem.inbox("c", message -> { }).maxAttempts(1).handle(MESSAGE);
            assertEquals(List.of(1, 0), List.of(count("idem.inbox"), count("idem.dead_letter")));
        }
    }
}
