package shop.checkout;

import com.stripe.exception.ApiConnectionException;
import com.stripe.net.RequestOptions;
import java.time.Duration;

/** The time that several requests to Stripe share. Each gets what is left of it, and never retries by itself. */
record Deadline(long nanoTime) {
    static Deadline in(Duration time) {
        return new Deadline(System.nanoTime() + time.toNanos());
    }

    static Deadline inTimeout() {
        return in(Settings.TIMEOUT);
    }

    RequestOptions options() throws ApiConnectionException {
        return options(null);
    }

    /** Without a key, the SDK gives a POST a new one. */
    RequestOptions options(String idempotencyKey) throws ApiConnectionException {
        int quarter = (int) Duration.ofNanos(nanoTime - System.nanoTime()).toMillis() / 4;
        if (quarter <= 0) {     // 0 would mean no limit
            throw new ApiConnectionException("no time is left for another request");
        }
        return RequestOptions.builder().setIdempotencyKey(idempotencyKey).setMaxNetworkRetries(0)
            .setConnectTimeout(quarter).setReadTimeout(3 * quarter).build();
    }
}
