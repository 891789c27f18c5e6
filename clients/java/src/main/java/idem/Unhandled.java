package idem;

/**
 * Thrown when an {@link Inbox} has neither applied a message nor stored it as a dead letter. <strong>Don't commit the
 * message's offset,</strong> because it has to be delivered again.
 *
 * <p>The cause is a configuration error, such as a missing table or privilege, or else an interrupt or the end of the
 * application. You get it from {@link Inbox#handle Inbox.handle} and the other methods for a poll loop of your own.
 * {@link InboxConsumer} instead logs such an error, and retries until it is repaired.
 */
public final class Unhandled extends RuntimeException {
    private static final long serialVersionUID = 1;

    /**
     * Creates the exception, for example for a mock in a test.
     *
     * @param message which message was not handled, and why
     * @param cause the original error, or null
     */
    public Unhandled(String message, Throwable cause) {
        super(message, cause);
    }
}
