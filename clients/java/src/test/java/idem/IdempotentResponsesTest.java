package idem;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertNotNull;
import static org.junit.jupiter.api.Assertions.assertNull;
import static org.junit.jupiter.api.Assertions.assertThrows;

import idem.store.Checkout;
import idem.store.Orders.Script;
import jakarta.servlet.http.Cookie;
import jakarta.servlet.http.HttpServletResponse;
import java.net.http.HttpResponse;
import java.sql.Connection;
import java.util.List;
import java.util.concurrent.Callable;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.atomic.AtomicBoolean;
import org.junit.jupiter.api.Test;
import org.springframework.dao.DataAccessException;
import org.springframework.http.ResponseEntity;
import org.springframework.jdbc.core.ConnectionCallback;
import org.springframework.transaction.PlatformTransactionManager;
import org.springframework.transaction.TransactionStatus;
import org.springframework.transaction.support.TransactionSynchronization;
import org.springframework.transaction.support.TransactionSynchronizationManager;
import org.springframework.transaction.support.TransactionTemplate;
import org.springframework.web.servlet.ModelAndView;
import org.springframework.web.servlet.mvc.method.annotation.SseEmitter;
import org.springframework.web.servlet.mvc.method.annotation.StreamingResponseBody;

/** What an {@link Idempotent} method commits, and what its client gets. */
class IdempotentResponsesTest extends StoreCase {
    private static final Script REDIRECT = response -> {
        response.sendRedirect("/orders/1");
        return null;
    };
    private static final Script ERROR_PAGE = response -> {
        response.sendError(404, "no such basket");
        return null;
    };
    private static final Script FLUSH = response -> {
        response.setContentType("text/plain");
        response.getWriter().println("café");
        response.flushBuffer();
        return null;
    };

    @Test
    void aReturnedRefusalCommits() {
        var first = run(response -> ResponseEntity.status(402).body("no money"));
        assertAnswer(402, "no money", first);
        assertReplay(first, retry());
        assertStored(1, 1);
    }

    @Test
    void aServiceIsFlushedWhereItWouldHaveCommitted() {
        Checkout checkout = store.getBean(Checkout.class);
        var first = run(response -> {
            checkout.buy("tea");
            int found = jdbc.update("UPDATE effect SET callback = 'paid' WHERE ref = 'tea'");
            checkout.buy("cake");
            checkout.emptyCart();
            return found + " found";
        });
        assertAnswer(200, "1 found", first);
        assertStored(3, 1);
    }

    @Test
    void aRedirectIsReplayed() {
        var first = run(REDIRECT);
        assertEquals(302, first.statusCode());
        assertEquals("/orders/1", header(first, "Location"));
        assertReplay(first, retry());
    }

    @Test
    void anErrorPageIsRenderedAgain() {
        assertAnswer(404, "Not Found", run(ERROR_PAGE));
        var retry = retry();
        assertAnswer(404, "Not Found", retry);
        assertNull(header(retry, "idem-error-page"));
        assertStored(1, 1);
    }

    @Test
    void whatTheHandlerWritesIsReplayed() {
        var first = run(FLUSH);
        assertEquals("café" + System.lineSeparator(), first.body());
        assertReplay(first, retry());
    }

    @Test
    void onlyTheFirstResponseHasCookies() {
        var first = run(response -> {
            setHeaders(response);
            return "done";
        });
        var retry = retry();
        assertEquals(List.of("basket=1"), first.headers().allValues("Set-Cookie"));
        assertNull(header(retry, "Set-Cookie"));
        assertEquals(List.of("a", "b"), first.headers().allValues("Link"));
        assertEquals(List.of("a", "b"), retry.headers().allValues("Link"));
    }

    @Test
    void aHandledExceptionRollsBack() {
        var refusal = run(response -> {
            setHeaders(response);
            throw new IllegalArgumentException("empty basket");
        });
        assertAnswer(422, "empty basket", refusal);
        assertNothingLeaked(refusal);
        assertStored(0, 0);
    }

    @Test
    void aResponseThatAsksForARetryRollsBack() {
        for (int status : List.of(429, 500, 503)) {
            var answer = run(response -> ResponseEntity.status(status).header("Retry-After", "7").body("later"));
            assertAnswer(status, "later", answer);
            assertEquals("7", header(answer, "Retry-After"));
            assertStored(0, 0);
        }
    }

    @Test
    void aDoomedTransactionMayStillRefuseButNotSucceed() {
        Runnable catchError = () -> assertThrows(DataAccessException.class, () -> jdbc.execute("SELECT 1 / 0"));
        Runnable askForRollback = () -> new TransactionTemplate(store.getBean(PlatformTransactionManager.class))
            .executeWithoutResult(TransactionStatus::setRollbackOnly);
        for (Runnable doom : List.of(catchError, askForRollback)) {
            assertAnswer(409, "taken", run(response -> {
                doom.run();
                return ResponseEntity.status(409).body("taken");
            }));
            assertAnswer(500, "Exception", run(response -> {
                doom.run();
                return "done";
            }));
            assertStored(0, 0);
        }
    }

    @Test
    void anEntityThatCannotBeFlushedIsNoSuccess() {
        var answer = send(post("/orders", JSON, "{\"item\": \"invalid\"}"));
        assertAnswer(500, "effect_ref_check", answer);
        assertNothingLeaked(answer);
        assertStored(0, 0);
    }

    @Test
    void nothingReachesTheClientIfTheCommitFails() {
        for (Script script : List.of(response -> "done", REDIRECT, ERROR_PAGE, FLUSH)) {
            var answer = run(response -> {
                jdbc.execute("CREATE TEMP TABLE late (n int UNIQUE DEFERRABLE INITIALLY DEFERRED); "
                    + "INSERT INTO late VALUES (1), (1)");
                setHeaders(response);
                return script.run(response);
            });
            assertAnswer(500, "late_n_key", answer);
            assertNothingLeaked(answer);
            assertStored(0, 0);
        }
    }

    @Test
    void afterACutJustBeforeTheCommitARetryRuns() {
        var answer = run(response -> {
            setHeaders(response);
            TransactionSynchronizationManager.registerSynchronization(new TransactionSynchronization() {
                @Override
                public void beforeCompletion() {
                    cutConnection();
                }
            });
            return "lost";
        });
        assertAnswer(503, "try_again", answer);
        assertNothingLeaked(answer);
        assertStored(0, 0);
        assertAnswer(200, "retried", run(response -> "retried"));
        assertStored(1, 1);
    }

    @Test
    void afterACutJustAfterTheCommitARetryIsReplayed() {
        var answer = run(response -> {
            TransactionSynchronizationManager.registerSynchronization(new TransactionSynchronization() {
                @Override
                public void afterCommit() {
                    cutConnection();
                }
            });
            return "committed";
        });
        assertAnswer(503, "try_again", answer);
        assertAnswer(200, "committed", run(response -> "retried"));
        assertStored(1, 1);
    }

    @Test
    void whatCannotBeStoredIsRefused() {
        var hasRun = new AtomicBoolean();
        Callable<Boolean> later = () -> hasRun.getAndSet(true);
        StreamingResponseBody stream = output -> hasRun.set(true);
        for (Object result : List.of(later, stream, new SseEmitter(), CompletableFuture.completedFuture("done"),
                new ModelAndView("redirect:/orders"))) {
            assertAnswer(500, "Misuse: an @Idempotent method can't", run(response -> result));
            assertStored(0, 0);
        }
        assertFalse(hasRun.get());
    }

    @Test
    void anOpenTransactionIsNotJoined() {
        assertAnswer(500, "a transaction is already open", send(post("/scripted").header("Transaction", "yes")));
        assertStored(0, 0);
    }

    private static HttpResponse<String> run(Script script) {
        orders.follow(script);
        return send(post("/scripted"));
    }

    private static HttpResponse<String> retry() {
        return run(response -> "the handler has run again");
    }

    private static void setHeaders(HttpServletResponse response) {
        response.addCookie(new Cookie("basket", "1"));
        response.addHeader("Link", "a");
        response.addHeader("Link", "b");
    }

    private static void cutConnection() {
        jdbc.execute((ConnectionCallback<Void>) connection -> {
            connection.unwrap(Connection.class).abort(Runnable::run);
            return null;
        });
    }

    private static void assertNothingLeaked(HttpResponse<String> response) {
        for (String name : List.of("Set-Cookie", "Link", "Location")) {
            assertNull(header(response, name), name);
        }
        assertNotNull(header(response, "Request-Id"));
    }
}
