package shop.checkout;

/** The order can't get a new payment. The message is the code for the client. */
public final class NotPayable extends RuntimeException {
    private static final long serialVersionUID = 1;

    NotPayable(String code) {
        super(code);
    }
}
