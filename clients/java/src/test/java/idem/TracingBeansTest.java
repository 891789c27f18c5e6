package idem;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertNotSame;
import static org.junit.jupiter.api.Assertions.assertSame;

import idem.internal.common.Tracing;
import io.micrometer.tracing.Tracer;
import io.micrometer.tracing.otel.bridge.OtelCurrentTraceContext;
import io.micrometer.tracing.otel.bridge.OtelTracer;
import io.micrometer.tracing.propagation.Propagator;
import io.opentelemetry.api.OpenTelemetry;
import java.util.List;
import org.junit.jupiter.api.Test;

/** The choice of a tracer and a propagator. The application has two beans of Idem, and still gets only one warning. */
class TracingBeansTest extends ApplicationCase {
    @Test
    void twoPropagatorsAreReported() {
        declareTracers("agent");
        declarePropagators("ours", "actuators");
        assertWarnsOf("the tracers .agent. and the propagators .ours, actuators.");
    }

    @Test
    void aMissingPropagatorIsReported() {
        declareTracers("agent");
        assertWarnsOf("the propagators \\[]");
    }

    @Test
    void twoTracersAreReported() {
        declareTracers("agent", "actuators");
        declarePropagators("ours");
        assertWarnsOf("the tracers .agent, actuators.");
    }

    @Test
    void aPrimaryPropagatorIsChosen() {
        declareTracers("agent");
        declarePropagators("ours", "actuators");
        application.getBeanDefinition("ours").setPrimary(true);
        assertEquals(List.of(), warningsOfStart());
        assertNotSame(Tracing.NONE, own.shared().tracing());
    }

    @Test
    void anApplicationWithoutATracerGetsNoWarning() {
        assertEquals(List.of(), warningsOfStart());
    }

    @Test
    void actuatorsNoopTracerGetsNoWarning() {
        application.registerBean(Tracer.class, () -> Tracer.NOOP);
        assertEquals(List.of(), warningsOfStart());
    }

    private void declareTracers(String... names) {
        for (String name : names) {
            application.registerBean(name, Tracer.class,
                () -> new OtelTracer(OpenTelemetry.noop().getTracer(name), new OtelCurrentTraceContext(), any -> { }));
        }
    }

    private void declarePropagators(String... names) {
        for (String name : names) {
            application.registerBean(name, Propagator.class, () -> Propagator.NOOP);
        }
    }

    private List<String> warningsOfStart() {
        return logOf(this::startWith).lines().filter(line -> line.contains("docs/tracing.md")).toList();
    }

    private void assertWarnsOf(String pattern) {
        BankCase.assertLogged(List.of("WARN.*" + pattern + ".*@Primary"), warningsOfStart());
        assertSame(Tracing.NONE, own.shared().tracing());
    }
}
