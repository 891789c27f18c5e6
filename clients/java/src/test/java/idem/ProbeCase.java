package idem;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertTrue;

import idem.internal.inbox.ConsumerMonitors;
import java.time.Duration;
import java.util.List;
import java.util.concurrent.atomic.AtomicReference;
import java.util.function.IntSupplier;
import org.junit.jupiter.api.Test;
import org.springframework.scheduling.annotation.EnableScheduling;

/** The tests of docs/spring-listeners.md. test/t/packages/java_package.pl makes a subclass from its examples. */
public abstract class ProbeCase extends ContainerCase {
    public record Probed(Object listener, IntSupplier httpStatus) { }

    /** startWith registers a listener as a plain Object, so Spring does not see its class's annotation. */
    @EnableScheduling
    static class WithScheduling { }

    protected abstract Probed serviceWith(Idem database, Runnable effect);

    @Test
    public void itsSchedulerAppliesARequeuedLetter() {
        Object listener = serviceWith(own, () -> write("packed", "parcel")).listener();
        assertTrue(listener.getClass().isAnnotationPresent(EnableScheduling.class));
        application.register(WithScheduling.class);
        startWith(listener);

        requeue("warehouse", "a.former.topic", 0, "order-placed");
        awaitEffects("packed parcel");
    }

    @Test
    public void itFailsForAHungEffectAndADeadListenerButNotForAnOutage() {
        var fault = new AtomicReference<>("outage");
        Probed service = serviceWith(own, () -> {
            if ("outage".equals(fault.get())) {
                jdbc.execute("DO 'BEGIN RAISE disk_full; END'");
            }
            await(() -> "error".equals(fault.get()));
            throw new NoClassDefFoundError();
        });
        startWith(service.listener());
        await(() -> service.httpStatus().getAsInt() == 200);

        member("warehouse").receive(List.of(event("shop.orders", 0, "order-placed")));
        awaitState(inbox("warehouse", "unused"), ConsumerStatus.State.WAITING_FOR_DATABASE);
        assertEquals(200, service.httpStatus().getAsInt());

        fault.set("hang");
        ConsumerMonitors.of(own.shared()).slowAfter(Duration.ofMillis(200));
        await(() -> service.httpStatus().getAsInt() == 503);

        fault.set("error");
        await(member("warehouse")::closed);
        await(() -> service.httpStatus().getAsInt() == 503);
    }
}
