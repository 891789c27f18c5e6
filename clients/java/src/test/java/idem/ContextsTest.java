package idem;

import static idem.internal.common.Contexts.fieldsOf;
import static org.junit.jupiter.api.Assertions.assertEquals;

import idem.internal.common.Contexts;
import java.io.IOException;
import java.util.List;
import java.util.stream.Stream;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.MethodSource;
import org.springframework.transaction.support.TransactionTemplate;

/** What send gets of a context that has been through the database, which also reorders its members. */
class ContextsTest extends CallCase {
    static Stream<Object> ofBoot4() {
        return Stream.concat(Contexts.ofBoth(), Contexts.ofJackson3());
    }

    static Stream<Object> ofBoot3() {
        return Stream.concat(Contexts.ofBoth(), Contexts.ofJackson2());
    }

    @ParameterizedTest
    @MethodSource("ofBoot4")
    <C> void aRequestSendsAllValues(C context) {
        assertEquals(201, payWith(context).run("shop", "a", BODY, context).status());
        assertSentOnce(context);
    }

    @ParameterizedTest
    @MethodSource("ofBoot3")
    void aCallThatBoot3HasScheduledSendsAllValues(Object context) throws IOException {
        String json = Contexts.writtenByJackson2(context);
        new TransactionTemplate(manager).executeWithoutResult(
            status -> smsThatSucceeds().build().schedule("shop", "a", json));
        payWith(context).recover();
        assertSentOnce(context);
    }

    @SuppressWarnings("unchecked")
    private <C> Call<C, Boolean> payWith(C context) {
        return own.call("sms", (Class<C>) context.getClass()).namespace(null).timeout(HOUR)
            .prepare(attempt -> { })
            .send((attempt, left) -> sent.add(fieldsOf(attempt.context())))
            .respond((attempt, result) -> CREATED).settle((attempt, result) -> { }).unknown(id -> { })
            .build();
    }

    private void assertSentOnce(Object context) {
        assertEquals(List.of(fieldsOf(context)), sent);
        assertEquals(1, records(COMPLETED));
    }
}
