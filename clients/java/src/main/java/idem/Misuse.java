package idem;

/**
 * Thrown when the application uses the package in a way that could lose or repeat work. Examples are calling
 * {@code once} inside {@code @Transactional}, calling {@code emit} outside a transaction, and committing in a callback.
 * A retry does not help, and the message says what to change in the program.
 */
public final class Misuse extends IllegalStateException {
    private static final long serialVersionUID = 1;

    /**
     * Creates the exception without a cause.
     *
     * @param message what is wrong, and what to change
     */
    public Misuse(String message) {
        super(message);
    }

    /**
     * Creates the exception with a cause.
     *
     * @param message what is wrong, and what to change
     * @param cause the error that revealed the mistake, or null
     */
    public Misuse(String message, Throwable cause) {
        super(message, cause);
    }
}
