package idem.internal.consumer;

import idem.Unhandled;
import idem.internal.common.Fault;
import idem.internal.inbox.Progress;
import idem.internal.inbox.Repairs;
import idem.internal.transactions.Transaction;
import java.util.function.Consumer;

/**
 * A transaction on a partition's position, whose result the poll thread needs but must not wait for. It is repeated
 * until it has committed, and shows in the status meanwhile, as a message does.
 */
final class Errand<T> extends Lane {
    private final String subject;
    private final Transaction.Body<T> body;
    private final Consumer<T> sequel;
    private volatile T result;

    /** The body does not return null. */
    Errand(Session session, String subject, Transaction.Body<T> body, Consumer<T> sequel) {
        super(session);
        this.subject = subject;
        this.body = body;
        this.sequel = sequel;
    }

    boolean isDone() {
        return result != null;
    }

    /** For the poll thread, once it is done. */
    void runSequel() {
        sequel.accept(result);
    }

    @Override
    void work() throws InterruptedException {
        takeTurn();
        try (Progress progress = Progress.ofConsume(plan().name(), this)) {
            progress.turnTo(subject, null);
            Repairs.repeatUntilDone(plan().shared(), progress, () -> commit(progress));
        } finally {
            giveUpTurn();
        }
    }

    private void commit(Progress progress) {
        try {
            result = progress.retry(subject, () -> progress.run(plan().shared().transaction(), transaction -> {
                requireServer(PositionStatements.begin(transaction));
                return body.run(transaction);
            }));
        } catch (Exception error) {
            throw new Unhandled(subject + ": " + Fault.nameOf(error), error);
        }
    }
}
