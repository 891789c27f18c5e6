package shop.checkout;

/** Nothing was cancelled, refunded or closed. The message is the code for the client. */
public final class NotRefundable extends RuntimeException {
    private static final long serialVersionUID = 1;

    NotRefundable(String code) {
        super(code);
    }
}
