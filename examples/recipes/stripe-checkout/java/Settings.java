package shop.checkout;

import java.time.Duration;

/** What you choose for your shop. */
final class Settings {
    static final Duration TIMEOUT = Duration.ofSeconds(10);

    private Settings() { }
}
