package shop.payments;

import com.fasterxml.jackson.annotation.JsonProperty;

/** What a learner asks for. Only these fields are hashed, so a timestamp in a retry changes nothing. */
public record Purchase(
        @JsonProperty("offering_id") String offering,
        @JsonProperty("amount_cents") long cents,
        String currency,
        @JsonProperty("payment_method_token") String token) {
    private static final String NAME = "[A-Za-z0-9_.:-]{1,100}";

    boolean valid() {
        return cents > 0 && matches(offering, NAME) && matches(token, NAME) && matches(currency, "[A-Z]{3}");
    }

    private static boolean matches(String text, String pattern) {
        return text != null && text.matches(pattern);
    }
}
