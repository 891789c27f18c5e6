package idem;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertThrows;

import java.util.List;
import java.util.Map;
import java.util.function.Supplier;
import org.junit.jupiter.api.Test;

/** What is never stored of a response. */
class StoredResponsesTest extends CallCase {
    private static final Map.Entry<String, String> LOCATION = Map.entry("location", "/orders/7");
    private static final Response WITH_COOKIES = new Response(201, BODY,
        List.of(LOCATION, Map.entry("Set-Cookie", "session=secret"), Map.entry("set-cookie", "id=secret;\tPath=/")));

    @Test
    void onlyTheFirstResponseOfOnceHasCookies() {
        assertCookiesAreSentOnce(() -> own.once("order", "shop", "a", BODY, id -> WITH_COOKIES));
    }

    @Test
    void andOnlyTheFirstOfRun() {
        assertCookiesAreSentOnce(() -> payWith((attempt, left) -> true, WITH_COOKIES).run("shop", "a", BODY, null));
    }

    @Test
    void aCookieIsCheckedLikeAnyHeader() {
        for (char bad : new char[] {'\r', '\n', 0, 0x7f, Character.MIN_SURROGATE}) {
            var response = new Response(201, BODY, List.of(Map.entry("Set-Cookie", "a=secret" + bad + "X: y")));
            var error = assertThrows(IllegalArgumentException.class,
                () -> own.once("order", "shop", "a", BODY, id -> response));
            assertContains(error.getMessage(), "Set-Cookie");
            assertFalse(error.getMessage().contains("secret"));
        }
        assertEquals(0, records("true"));
    }

    @Test
    void a429OfRespondIsRefused() {
        Call<Object, Object> pay = payWith((attempt, left) -> true, Response.json(429, "{}"));
        var error = assertThrows(IllegalStateException.class, () -> pay.run("shop", "a", BODY, null));
        assertContains(error.getSuppressed()[0].getMessage(), "throw in send instead");
        assertEquals(1, records("state = 'IN_PROGRESS' AND response_status IS NULL"));
    }

    @Test
    void aSendThatThrowsInsteadLetsTheRetrySucceed() {
        Call<Object, Object> pay = payWith((attempt, left) -> {
            if (sent.size() == 1) {
                throw new NotSent();
            }
            return true;
        }, CREATED);
        assertEquals(503, pay.run("shop", "a", BODY, null).status());
        makeDue("a");
        assertEquals(201, pay.run("shop", "a", BODY, null).status());
    }

    private Call<Object, Object> payWith(Call.Send<Object, Object> send, Response response) {
        return sms(send).dedupWindow(HOUR.multipliedBy(24)).prepare(attempt -> { })
            .respond((attempt, result) -> response).settle((attempt, result) -> { }).unknown(id -> { }).build();
    }

    private static void assertCookiesAreSentOnce(Supplier<Response> request) {
        assertEquals(WITH_COOKIES.headers(), request.get().headers());
        assertEquals(1, records(COMPLETED + " AND response_headers::text !~ 'secret'"));
        assertEquals(List.of(LOCATION, Map.entry("idempotent-replayed", "true")), request.get().headers());
    }
}
