package idem;

import static java.nio.charset.StandardCharsets.UTF_8;

import io.micrometer.tracing.ScopedSpan;
import io.micrometer.tracing.TraceContext;
import io.micrometer.tracing.Tracer;
import io.micrometer.tracing.otel.bridge.OtelCurrentTraceContext;
import io.micrometer.tracing.otel.bridge.OtelPropagator;
import io.micrometer.tracing.otel.bridge.OtelTracer;
import io.micrometer.tracing.propagation.Propagator;
import io.opentelemetry.api.trace.Span;
import io.opentelemetry.api.trace.SpanContext;
import io.opentelemetry.api.trace.propagation.W3CTraceContextPropagator;
import io.opentelemetry.context.propagation.ContextPropagators;
import io.opentelemetry.sdk.trace.ReadableSpan;
import io.opentelemetry.sdk.trace.SdkTracerProvider;
import io.opentelemetry.sdk.trace.export.SimpleSpanProcessor;
import io.opentelemetry.sdk.trace.export.SpanExporter;
import java.time.Duration;
import java.util.List;
import java.util.Map;
import java.util.function.Consumer;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.common.serialization.ByteArrayDeserializer;
import org.springframework.boot.SpringApplication;
import org.springframework.boot.autoconfigure.EnableAutoConfiguration;
import org.springframework.context.ApplicationContext;
import org.springframework.context.annotation.Bean;
import org.springframework.jdbc.core.JdbcTemplate;
import org.springframework.kafka.core.DefaultKafkaConsumerFactory;
import org.springframework.transaction.support.TransactionTemplate;

/**
 * Emits events in a trace, and consumes them, for test/long/packages/traces.pl. Arguments: brokers, topic, traceparent.
 * An InboxConsumer reads the topic java-own.
 */
@EnableAutoConfiguration
public class Traced {
    /** Without a processor, recent SDKs make no spans. */
    private final SdkTracerProvider sdk =
        SdkTracerProvider.builder().addSpanProcessor(SimpleSpanProcessor.create(SpanExporter.composite())).build();

    public static void main(String[] arguments) {
        String topic = arguments[1];
        ApplicationContext spring = SpringApplication.run(Traced.class);
        Idem idem = spring.getBean(Idem.class);
        spring.getBean(TransactionTemplate.class)
            .executeWithoutResult(status -> emitAll(idem, spring.getBean(Tracer.class), topic, arguments[2]));

        JdbcTemplate db = spring.getBean(JdbcTemplate.class);
        Inbox inbox = idem.inbox(topic, message -> note(db, message)).maxAttempts(1);
        if (topic.endsWith("own")) {
            var kafka = new DefaultKafkaConsumerFactory<>(Map.of("bootstrap.servers", arguments[0]));
            InboxConsumer.of(inbox, kafka, topic).start();
        } else {
            pollByHand(inbox, arguments[0], topic);
        }
    }

    private static void pollByHand(Inbox inbox, String brokers, String topic) {
        try (var kafka = new KafkaConsumer<>(
                Map.of("bootstrap.servers", brokers, "group.id", topic, "auto.offset.reset", "earliest"),
                new ByteArrayDeserializer(), new ByteArrayDeserializer())) {
            kafka.subscribe(List.of(topic));
            while (true) {
                kafka.poll(Duration.ofSeconds(1)).forEach(record -> inbox.handle(Message.from(record)));
                inbox.handleRequeued();
            }
        }
    }

    private static void emitAll(Idem idem, Tracer tracer, String topic, String given) {
        idem.emit(topic, null, "outside", null);
        inSpan(tracer, request -> {
            String key = request.traceId() + "-" + request.spanId();
            idem.emit(Event.of(topic, key, "plain", null).headers(Map.of("tenant", "a")));
            idem.emit(topic, key, "requeued", null);
            idem.emit(Event.of(topic, key, "given", null).headers(Map.of("traceparent", given)));
        });
        for (int n = 0; n < 2; n++) {
            inSpan(tracer, retry -> idem.emit(Event.of(topic, null, "once", null).onceKey("once")));
        }
    }

    private static void inSpan(Tracer tracer, Consumer<TraceContext> work) {
        ScopedSpan span = tracer.startScopedSpan("request");
        work.accept(span.context());
        span.end();
    }

    private static void note(JdbcTemplate db, Message message) {
        SpanContext parent = ((ReadableSpan) Span.current()).getParentSpanContext();
        db.update("INSERT INTO seen VALUES (?, ?, ?)", new String(message.header("ce_type"), UTF_8),
            Span.current().getSpanContext().getTraceId(), parent.isValid() ? parent.getSpanId() : null);
    }

    @Bean
    Tracer tracer() {
        return new OtelTracer(sdk.get("shop"), new OtelCurrentTraceContext(), event -> { });
    }

    @Bean
    Propagator propagator() {
        return new OtelPropagator(ContextPropagators.create(W3CTraceContextPropagator.getInstance()), sdk.get("shop"));
    }
}
