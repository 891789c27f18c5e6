package shop.payments;

import idem.Attempt;
import java.net.URI;
import java.net.http.HttpClient;
import java.net.http.HttpRequest;
import java.net.http.HttpResponse;
import java.time.Duration;
import java.util.Map;
import java.util.concurrent.ExecutionException;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.TimeoutException;
import org.springframework.beans.factory.annotation.Value;
import org.springframework.context.annotation.Profile;
import org.springframework.stereotype.Component;
import tools.jackson.databind.JsonNode;
import tools.jackson.databind.json.JsonMapper;

/** The client of examples/acquirer. Nothing that it sends depends on the resource id, which a lost claim changes. */
@Component
@Profile("payments")
public class Bank {
    public record Verdict(Payment.State state, String reference) { }

    private final HttpClient http = HttpClient.newBuilder().version(HttpClient.Version.HTTP_1_1).build();
    private final JsonMapper json;
    private final String url;

    Bank(JsonMapper json, @Value("${bank.url}") String url) {
        this.json = json;
        this.url = url;
    }

    public Verdict capture(Attempt<Purchase> attempt, Duration left)
            throws ExecutionException, InterruptedException, TimeoutException {
        Purchase purchase = attempt.context();
        String body = json.writeValueAsString(Map.of("amount_cents", purchase.cents(), "currency", purchase.currency(),
            "payment_method_token", purchase.token()));
        return fetch(HttpRequest.newBuilder(URI.create(url + "/captures"))
            .header("Idempotency-Key", attempt.callKey())
            .header("Content-Type", "application/json")
            .POST(HttpRequest.BodyPublishers.ofString(body)), left);
    }

    public Verdict status(Attempt<Purchase> attempt) throws ExecutionException, InterruptedException, TimeoutException {
        return fetch(HttpRequest.newBuilder(URI.create(url + "/captures/" + attempt.callKey())), Payments.TIMEOUT);
    }

    /** The request's own timeout does not cover the body of the response. */
    private Verdict fetch(HttpRequest.Builder request, Duration limit)
            throws ExecutionException, InterruptedException, TimeoutException {
        HttpResponse<String> response = http.sendAsync(request.timeout(limit).build(),
            HttpResponse.BodyHandlers.ofString()).get(limit.toMillis(), TimeUnit.MILLISECONDS);
        JsonNode answer = json.readTree(response.body());
        return switch (answer.path("status").asString()) {
            case "approved" -> new Verdict(Payment.State.AUTHORIZED, answer.required("acquirer_ref").asString());
            case "declined" -> new Verdict(Payment.State.DECLINED, answer.required("acquirer_ref").asString());
            default -> null;    // "unknown key" is no decline: the bank may have charged and forgotten the key
        };
    }
}
