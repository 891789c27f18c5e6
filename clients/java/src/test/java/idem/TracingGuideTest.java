package idem;

import static org.junit.jupiter.api.Assertions.assertEquals;

import io.micrometer.observation.Observation;
import io.micrometer.observation.ObservationPredicate;
import io.micrometer.observation.ObservationRegistry;
import io.micrometer.tracing.Tracer;
import io.micrometer.tracing.handler.DefaultTracingObservationHandler;
import io.opentelemetry.api.GlobalOpenTelemetry;
import io.opentelemetry.api.baggage.Baggage;
import io.opentelemetry.api.baggage.propagation.W3CBaggagePropagator;
import io.opentelemetry.api.trace.Span;
import io.opentelemetry.api.trace.propagation.W3CTraceContextPropagator;
import io.opentelemetry.context.Context;
import io.opentelemetry.context.propagation.ContextPropagators;
import io.opentelemetry.context.propagation.TextMapPropagator;
import io.opentelemetry.sdk.OpenTelemetrySdk;
import io.opentelemetry.sdk.trace.ReadableSpan;
import io.opentelemetry.sdk.trace.SdkTracerProvider;
import java.io.ByteArrayOutputStream;
import java.io.IOException;
import java.net.URL;
import java.net.URLClassLoader;
import java.nio.charset.StandardCharsets;
import java.nio.file.Files;
import java.nio.file.Path;
import java.sql.Connection;
import java.sql.SQLException;
import java.time.Duration;
import java.util.ArrayList;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.CopyOnWriteArrayList;
import java.util.stream.Stream;
import javax.tools.ToolProvider;
import org.junit.jupiter.api.AfterAll;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.BeforeAll;
import org.junit.jupiter.api.BeforeEach;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.io.TempDir;
import org.springframework.beans.factory.SmartInitializingSingleton;
import org.springframework.context.SmartLifecycle;
import org.springframework.jdbc.core.JdbcTemplate;
import org.springframework.jdbc.datasource.DelegatingDataSource;
import org.springframework.jdbc.support.JdbcTransactionManager;
import org.springframework.transaction.support.TransactionTemplate;
import org.springframework.util.ClassUtils;
import org.springframework.util.ReflectionUtils;

/**
 * Compiles and runs the listing of docs/tracing.md and the files of examples/recipes/tracing. A global SDK of
 * OpenTelemetry stands in for the agent.
 */
public class TracingGuideTest extends OwnConsumerCase {
    private static final Path RECIPES = Path.of("../../examples/recipes/tracing");
    private static final String TEST_GATEWAY = """
        package shop.tracing;

        record TestGateway(idem.TracingGuideTest.Provider provider) implements Gateway {
            public String send(String phone, java.time.Duration left) { return provider.post(); }
        }
        """;

    private static URLClassLoader listings;

    private final List<ReadableSpan> spans = new CopyOnWriteArrayList<>();
    private final Set<String> connectedThreads = ConcurrentHashMap.newKeySet();
    private final ObservationRegistry observations = ObservationRegistry.create();
    private final ObservedDataSource dataSource = new ObservedDataSource();
    private final JdbcTransactionManager manager = new JdbcTransactionManager(dataSource);
    private final Idem observed = new Idem(dataSource, manager);

    /** What the recipe's gateway calls in these tests. */
    public interface Provider {
        String post();
    }

    /** It stands in for datasource-micrometer, whose observations are jdbc.connection, jdbc.query and so on. */
    private final class ObservedDataSource extends DelegatingDataSource {
        ObservedDataSource() {
            super(jdbc.getDataSource());
        }

        @Override
        public Connection getConnection() throws SQLException {
            observe("jdbc.connection");
            connectedThreads.add(Thread.currentThread().getName());
            return super.getConnection();
        }
    }

    /** The call's timeout is raised, so that a slow machine can't use it up. */
    @BeforeAll
    static void compileListings(@TempDir Path folder) throws IOException {
        Map<String, String> sources = new HashMap<>(Map.of("TestGateway.java", TEST_GATEWAY,
            "AgentTracing.java", Manual.listingOf("docs/tracing.md", "With a Java agent", "java")));
        try (var files = Files.newDirectoryStream(RECIPES, "*.java")) {
            for (Path file : files) {
                sources.put(file.getFileName().toString(), Files.readString(file).replace("ofSeconds", "ofMinutes"));
            }
        }
        List<String> arguments = new ArrayList<>(
            List.of("-proc:none", "-cp", System.getProperty("java.class.path"), "-d", folder.toString()));
        for (var source : sources.entrySet()) {
            arguments.add(Files.writeString(folder.resolve(source.getKey()), source.getValue()).toString());
        }
        var said = new ByteArrayOutputStream();
        int status = ToolProvider.getSystemJavaCompiler().run(null, said, said, arguments.toArray(String[]::new));
        assertEquals(0, status, said::toString);
        listings = new URLClassLoader(new URL[] {folder.toUri().toURL()}, ClassUtils.getDefaultClassLoader());
    }

    @AfterAll
    static void closeListings() throws IOException {
        listings.close();
    }

    @BeforeEach
    void installAgent() {
        GlobalOpenTelemetry.resetForTest();
        var processor = new SpanCallbacks(span -> { }, spans::add);
        OpenTelemetrySdk.builder().setTracerProvider(SdkTracerProvider.builder().addSpanProcessor(processor).build())
            .setPropagators(ContextPropagators.create(TextMapPropagator.composite(
                W3CTraceContextPropagator.getInstance(), W3CBaggagePropagator.getInstance())))
            .buildAndRegisterGlobal();
    }

    @AfterEach
    void removeAgent() {
        GlobalOpenTelemetry.resetForTest();
    }

    @Test
    void anAgentAloneGivesAnEventNoTrace() {
        declare();
        startWith();
        inRequest(() -> observed.emit("paid", null, "paid", null));
        assertEquals(1, count("idem.outbox WHERE headers IS NULL"));
    }

    @Test
    void theTwoBeansTakeAnAgentsTraceToTheEffect() {
        declare("AgentTracing");
        startWith();
        inRequest(() -> observed.emit("paid", null, "paid", null));
        String parent = jdbc.queryForObject("SELECT headers->0->>1 FROM idem.outbox", String.class);
        var record = event("paid", 0, "paid");
        record.headers().add("traceparent", parent.getBytes(StandardCharsets.UTF_8));
        observed.inbox("wallet", message -> observe("jdbc.query")).handle(Message.from(record));
        assertEquals(List.of("request > process paid > jdbc.query"), pathsTo("jdbc.query"));
    }

    @Test
    void aScheduledCallJoinsItsTraceAndStoresNoBaggage() {
        declare("AgentTracing", "shop.tracing.Notifier", "shop.tracing.TestGateway");
        startWith();
        inRequest(() -> {
            notifyCustomer();
            assertEquals(List.of("traceparent"), new JdbcTemplate(dataSource)
                .queryForList("SELECT jsonb_object_keys(context->'trace') FROM idem.idempotency", String.class));
        });
        awaitCalls();
        assertEquals(List.of("request > send sms > http"), pathsTo("http"));
    }

    @Test
    void aScheduledCallWithoutATraceStartsOne() {
        declare("AgentTracing", "shop.tracing.Notifier", "shop.tracing.TestGateway");
        startWith();
        inTransaction(this::notifyCustomer);
        inTransaction(() -> untracedSms().schedule("order-sms", 8, Map.of("phone", "+15550100")));
        awaitCalls();
        assertEquals(List.of("send sms > http", "send sms > http"), pathsTo("http"));
    }

    @Test
    void thePredicateDropsTheStatementsOfEachLoopAndKeepsEffectsAndCalls() {
        declare("AgentTracing", "shop.tracing.IdleStatements");
        application.registerBean("worker", SmartLifecycle.class, () -> untracedSms().work(1));
        startWith();
        observed.inbox("own loop", message -> { }).handleRequeued();
        Client client = consume(observed.inbox("wallet", message -> observe("jdbc.query")), 1, 1);
        await(() -> Stream.of("idem-sms-", "idem-wallet-").allMatch(connectedThreads.toString()::contains));

        client.receive(FIRST, 0, "paid");
        inTransaction(() -> untracedSms().schedule("order-sms", 7, null));
        awaitCalls();
        await(() -> count("idem.inbox") == 1);
        assertEquals(List.of("http", "process paid", "process paid > jdbc.query"),
            spans.stream().map(this::pathOf).sorted().toList());
    }

    private void declare(String... classes) {
        for (String name : classes) {
            application.register(ClassUtils.resolveClassName(name, listings));
        }
        application.registerBean("observed", Idem.class, () -> observed, definition -> definition.setPrimary(true));
        application.registerBean(Provider.class, () -> this::post);
        application.registerBean(SmartInitializingSingleton.class, () -> this::configureLikeActuator);
    }

    private void configureLikeActuator() {
        var config = observations.observationConfig();
        application.getBeanProvider(ObservationPredicate.class).forEach(config::observationPredicate);
        application.getBeanProvider(Tracer.class)
            .forEach(tracer -> config.observationHandler(new DefaultTracingObservationHandler(tracer)));
    }

    private void observe(String name) {
        Observation.start(name, observations).stop();
    }

    private String post() {
        observe("http");
        return "receipt";
    }

    private Call<Object, String> untracedSms() {
        return observed.call("sms", Object.class).namespace("test").timeout(Duration.ofMinutes(10))
            .send((attempt, left) -> post()).build();
    }

    private void notifyCustomer() {
        Object notifier = application.getBean("notifier");
        var method = ReflectionUtils.findMethod(notifier.getClass(), "notify", String.class, String.class);
        ReflectionUtils.makeAccessible(method);
        ReflectionUtils.invokeMethod(method, notifier, "7", "+15550100");
    }

    private void inTransaction(Runnable work) {
        new TransactionTemplate(manager).executeWithoutResult(status -> work.run());
    }

    private void inRequest(Runnable work) {
        Span request = GlobalOpenTelemetry.getTracer("agent").spanBuilder("request").startSpan();
        Baggage baggage = Baggage.builder().put("user", "secret").build();
        inTransaction(Context.root().with(request).with(baggage).wrap(work));
        request.end();
    }

    private static void awaitCalls() {
        await(() -> count("idem.idempotency WHERE state = 'IN_PROGRESS'") == 0);
    }

    private List<String> pathsTo(String name) {
        return spans.stream().filter(span -> name.equals(span.getName())).map(this::pathOf).toList();
    }

    /** The names of the span's ancestors, and then its own. */
    private String pathOf(ReadableSpan span) {
        String parentId = span.getParentSpanContext().getSpanId();
        return spans.stream().filter(other -> parentId.equals(other.getSpanContext().getSpanId())).findAny()
            .map(parent -> pathOf(parent) + " > ").orElse("") + span.getName();
    }
}
