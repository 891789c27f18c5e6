package shop.checkout;

import java.time.Duration;

/** What you choose for your shop. */
final class Settings {
    static final String NAMESPACE = "payments/live";    // give each environment and each database its own
    static final Duration TIMEOUT = Duration.ofSeconds(10);

    private Settings() { }
}
