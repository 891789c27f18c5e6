package idem;

import static org.junit.jupiter.api.Assertions.assertEquals;

import idem.internal.inbox.ConsumerMonitors;
import java.time.Duration;
import java.util.List;
import java.util.concurrent.atomic.AtomicReference;
import java.util.function.IntSupplier;
import org.junit.jupiter.api.Test;

/** The test of a listener's liveness probe. test/t/102_java_package.pl makes a subclass from the listings. */
public abstract class ProbeCase extends ContainerCase {
    public record Probed(Object listener, IntSupplier httpStatus) { }

    protected abstract Probed serviceWith(Idem database, Runnable effect);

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
