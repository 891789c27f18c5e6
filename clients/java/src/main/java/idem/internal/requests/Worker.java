package idem.internal.requests;

import idem.Call;
import java.util.concurrent.CompletableFuture;
import java.util.function.Supplier;
import org.springframework.context.SmartLifecycle;

/** What {@link Call#work(int)} returns. Each start begins a new loop. */
public final class Worker implements SmartLifecycle {
    private final String operation;
    private final Supplier<WorkLoop<?, ?>> loops;
    private WorkLoop<?, ?> loop;
    private CompletableFuture<Void> allEnded = CompletableFuture.completedFuture(null);

    public Worker(String operation, Supplier<WorkLoop<?, ?>> loops) {
        this.operation = operation;
        this.loops = loops;
    }

    public String operation() {
        return operation;
    }

    public synchronized WorkerState state() {
        return loop == null ? WorkerState.STOPPED : loop.state();
    }

    @Override
    public synchronized void start() {
        if (!isRunning()) {
            loop = loops.get();
            loop.start();
        }
    }

    @Override
    public void stop() {
        stopLoop().join();
    }

    /** Spring uses this one, so several workers finish their calls side by side. */
    @Override
    public void stop(Runnable callback) {
        stopLoop().thenRun(callback);
    }

    @Override
    public synchronized boolean isRunning() {
        return loop != null && loop.goesOn();
    }

    private synchronized CompletableFuture<Void> stopLoop() {
        if (loop != null) {
            allEnded = CompletableFuture.allOf(allEnded, loop.stop());
            loop = null;
        }
        return allEnded;
    }
}
