package idem.internal.consumer;

import static idem.internal.common.Redaction.redacted;

import idem.ConsumerStatus;
import idem.ConsumerStatus.State;
import idem.Message;
import idem.Unhandled;
import idem.internal.common.Fault;
import idem.internal.inbox.BlockedLetter;
import idem.internal.inbox.ConsumerMonitor;
import idem.internal.inbox.Handlers;
import idem.internal.inbox.LetterQueue;
import idem.internal.inbox.Progress;
import java.time.Duration;
import java.util.Optional;
import org.apache.commons.logging.Log;
import org.apache.commons.logging.LogFactory;

/**
 * Applies the requeued letters of a consumer's topics and event types, from each partition in turn. A round lasts until
 * no letter is left but those that were blocked in it, which the next round tries again.
 */
final class LetterLane extends Lane {
    private static final Log LOG = LogFactory.getLog("idem");
    private static final Duration BETWEEN_CHECKS = Duration.ofSeconds(1);

    private final LetterQueue queue;
    private String lastFault;
    private volatile ConsumerStatus outageStatus;
    private volatile ConsumerStatus blockedStatus;

    LetterLane(Session session) {
        super(session);
        queue = new LetterQueue(plan().name(), this);
    }

    /** The checks for letters show an outage also while no record arrives. */
    Optional<ConsumerStatus> outageStatus() {
        return Optional.ofNullable(outageStatus);
    }

    /** It lasts until a round has had no blocked letter. */
    Optional<ConsumerStatus> blockedStatus() {
        return Optional.ofNullable(blockedStatus);
    }

    @Override
    void work() throws InterruptedException {
        while (true) {
            queue.retryLeftRequeuedIfDue();
            Optional<Message> letter = peekNextLetter();
            boolean mayBeMore = letter.isPresent() && tryToApply(letter.get());
            letter.ifPresent(queue::continueAfterPartitionOf);
            rest(mayBeMore ? Duration.ZERO : BETWEEN_CHECKS);
        }
    }

    private Optional<Message> peekNextLetter() throws InterruptedException {
        try {
            Optional<Message> letter = queue.peek(plan().topics());
            lastFault = null;
            outageStatus = null;
            if (letter.isEmpty() && !queue.endRound()) {
                blockedStatus = null;
            }
            return letter;
        } catch (Unhandled error) {
            if (Fault.isContention(error.getCause())) {
                noteBlocked();
            }
            if (!Fault.isOutage(error.getCause())) {
                outageStatus = null;
            } else if (outageStatus == null) {
                outageStatus = ConsumerMonitor.fromNow(State.WAITING_FOR_DATABASE);
            }
            if (!error.getMessage().equals(lastFault)) {
                lastFault = error.getMessage();
                LOG.error(plan().name().consumer() + ": " + lastFault + "; trying again", redacted(error));
            }
            return Optional.empty();
        }
    }

    /** False if another instance has taken the letter. */
    private boolean tryToApply(Message letter) throws InterruptedException {
        if (plan().inbox().lacksEffectFor(letter)) {
            queue.leaveRequeued(letter, "this inbox has no handler for its ce_type; unless another inbox of that name "
                + "has one, " + Handlers.REMEDIES, null);
            return true;
        }
        takeTurn();
        try (Progress progress = Progress.ofConsume(plan().name(), this)) {
            if (blockedStatus != null) {
                progress.lockWaits().expectBlocker();
            }
            return queue.apply(letter, plan().inbox().steps(progress));
        } catch (BlockedLetter blocked) {
            LOG.warn("requeued " + letter + ": " + blocked.getMessage()
                + "; trying again after the other dead letters");
            queue.deferToNextRound(letter);
            noteBlocked();
            pauseForOtherLanes(Duration.ZERO);
            return true;
        } catch (Unhandled fault) {
            if (fault.getCause() instanceof InterruptedException stopping) {
                throw stopping;
            }
            queue.leaveRequeued(letter, (Fault.nameOf(fault.getCause()) + " " + Fault.adviceOf(fault)).strip(), fault);
            return true;
        } finally {
            giveUpTurn();
        }
    }

    private void noteBlocked() {
        if (blockedStatus == null) {
            blockedStatus = ConsumerMonitor.fromNow(State.RETRYING);
        }
    }
}
