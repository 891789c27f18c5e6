package idem;

import static org.junit.jupiter.api.Assertions.assertEquals;

import idem.bank.Bank;
import idem.bank.Clerk;
import idem.bank.Rival;
import java.net.http.HttpRequest;
import java.net.http.HttpResponse;
import java.util.List;
import java.util.function.UnaryOperator;
import java.util.stream.Stream;
import org.junit.jupiter.api.AfterAll;
import org.junit.jupiter.api.BeforeAll;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.MethodSource;
import org.springframework.boot.SpringApplication;
import org.springframework.context.ConfigurableApplicationContext;

/** The wrapper's rule: a handler does with a key what it does without one, except where the table says so. */
class BothWaysTest extends BankCase {
    private enum Difference {
        NEEDS_NO_TRANSACTIONAL, KEEPS_A_WRITE_WITHIN_A_READ_ONLY_SERVICE, HOLDS_LOCKS_TO_THE_END,
        COMMITS_AFTER_THE_EVICTION, ROLLS_BACK_AFTER_AN_EXCEPTION, ROLLS_BACK_A_429_OR_5XX,
        SENDS_THE_4XX_OF_A_DOOMED_TRANSACTION, FAILS_IN_A_DOOMED_TRANSACTION, REFUSES_A_SERVICE,
        DROPS_COOKIES_AFTER_AN_EXCEPTION, REFUSES_JSON_THAT_IT_CANNOT_HASH, ENCODES_A_FORM_AGAIN,
        FAILS_IF_ANOTHER_MANAGER_COMMITS, MISSES_THE_END_OF_A_TRANSACTION, INCREMENTS_AT_THE_COMMIT
    }

    private static final String FORM = "application/x-www-form-urlencoded";
    private static final String MULTIPART = "multipart/form-data; boundary=cut";
    private static final String PARTS = """
        --cut
        Content-Disposition: form-data; name="debit"
        Content-Type: application/json

        {"amount": 3}
        --cut
        Content-Disposition: form-data; name="file"; filename="bill.txt"

        tea
        --cut--
        """.replace("\n", "\r\n");

    private static final String FAILURE = "500 Internal Server Error";
    private static final String DOOMED = " is called in a transaction that can only roll back.*declare it readOnly"
        + ".*noRollbackFor only if.*before it changes anything";
    private static final String WEAKER = " would join .* at a weaker isolation level.*Lock the rows";

    private static ConfigurableApplicationContext bankInView;

    /** An outcome is the status, the body and the cookies, and after a bar the wallets, and what else is new. */
    private static final class Row {
        final String path;
        final String unwrapped;
        UnaryOperator<Row> inView = UnaryOperator.identity();
        String refusal;
        String wrapped;
        String type = StoreCase.JSON;
        String body = "{\"amount\": 3}";
        Difference difference;

        Row(String path, String outcome) {
            this.path = path;
            unwrapped = outcome;
            wrapped = outcome;
        }

        Row with(String contentType, String content) {
            type = contentType;
            body = content;
            return this;
        }

        Row but(Difference reason, String outcome) {
            difference = reason;
            wrapped = outcome;
            return this;
        }

        /** With open-in-view, services share their entities both ways, so some outcomes are others. */
        Row inView(String outcome) {
            return inView(same -> new Row(path, outcome));
        }

        Row inView(UnaryOperator<Row> change) {
            inView = change;
            return this;
        }

        Row asInView() {
            return inView.apply(this);
        }

        Row refuses(String service) {
            refusal = "idem.bank." + service;
            return but(Difference.REFUSES_A_SERVICE, "500 | 100 open");
        }

        @Override
        public String toString() {
            return difference == null ? path : path + ", where the wrapper " + difference;
        }
    }

    static List<Row> entities() {
        return List.of(
            // A persistence context for each service
            new Row("debit", "200 99 | 99 open"),
            new Row("loadAndSave", "200 | 50 open"),
            new Row("loadThenLock", "200 | 89 open").inView("200 | 99 open"),
            new Row("queryThenLock", "200 | 89 open").inView("200 | 99 open"),
            new Row("findThenLock", "200 | 89 open").inView("200 | 99 open"),
            new Row("emitThenLock", "200 | 89 open").inView("200 | 99 open"),
            new Row("insertThenLock", "200 | 89 open, 0 open").inView("200 | 99 open, 0 open"),
            new Row("bulkUpdate", "200 | 90 blocked").inView("200 | 100 blocked"),
            new Row("compare", "200 1 | 99 open").inView("200 0 | 99 open"),
            new Row("oldVersion", "409 outdated | 100 open").inView("200 | 100 open, fee 9, version 3"),
            new Row("forceIncrement", "200 3 | 100 open, version 3")
                .inView(same -> same.but(Difference.INCREMENTS_AT_THE_COMMIT, "200 2 | 100 open, version 3")),
            new Row("checkVersion?changed=false", "200 | 99 open"),
            new Row("checkVersion?changed=true", "409 outdated | 100 open, version 3"),
            new Row("refuseUnsaved?by=id", "422 overdrawn | 100 open"),
            new Row("refuseUnsaved?by=query", "422 overdrawn | 100 open"),
            new Row("refuseUnsaved?by=service", "422 overdrawn | 100 open"),
            new Row("refuseUnsaved?by=entityManager", "422 overdrawn | 100 open"),
            new Row("queryAfterUnsaved?by=query", "200 | 100 open"),
            new Row("queryAfterUnsaved?by=service", "200 | 100 open"),
            new Row("queryAfterUnsaved?by=entityManager", "200 | 100 open"),
            new Row("queryAfterUnsaved?by=nativeQuery", "200 | 100 open"),
            new Row("queryAfterUnsaved?by=supportingService", "200 | 100 open"),
            new Row("writeAfterUnsaved", "200 | 100 open, 0 open").inView("200 | 50 open, 0 open"),
            new Row("queryInService", "200 1 | 100 blocked"),
            new Row("changeInTransaction", "200 | 50 open"),
            new Row("preview", "200 80 | 100 open"),
            new Row("previewAndQuery", "200 80 | 100 open"),
            new Row("writeWhileReading", "200 | 100 open")
                .but(Difference.KEEPS_A_WRITE_WITHIN_A_READ_ONLY_SERVICE, "200 | 100 open, 0 open"),
            new Row("catchChecked", "202 in review | 100 open, 0 open"),
            new Row("discardRefused", "422 overdrawn | 100 open").inView("422 overdrawn | -400 open"),
            new Row("queryInListener", "200 | 99 blocked"),

            // Writes without a transaction
            ownWrite("persist", "200 2 | 100 open, 0 open"),
            ownWrite("merge", "200 1 | 50 open"),
            ownWrite("remove", "200 1 | 100 open, no terms"),
            ownWrite("lock", "200 1 | 50 open"),
            ownWrite("refresh", "200 1 | 50 open"),
            new Row("ownWrite?by=lockWithTimeout", "200 1 | 100 open")
                .but(Difference.NEEDS_NO_TRANSACTIONAL, "200 1 | 50 open"),
            new Row("ownWrite?by=lockOfHibernate", "200 1 | 100 open")
                .but(Difference.NEEDS_NO_TRANSACTIONAL, "200 1 | 50 open"),
            ownWrite("refreshWithTimeout", "200 1 | 50 open"),
            ownWrite("repository", "200 1 | 50 open"),
            new Row("ownWrite?by=session", "200 1 | 100 open")
                .but(Difference.NEEDS_NO_TRANSACTIONAL, "200 2 | 100 open, 0 open"),
            new Row("persistWhileReading", "200 | 100 open")
                .but(Difference.KEEPS_A_WRITE_WITHIN_A_READ_ONLY_SERVICE, "200 | 100 open, 0 open"),

            // Listeners of the commit
            new Row("changeBeforeCommit?more=false", "200 | 98 open"),
            new Row("changeBeforeCommit?more=true", "200 | 98 open, 0 open"),
            new Row("failBeforeCommit", "409 outdated | 100 open"),
            new Row("changeInSynchronization", "200 | 98 open"),
            new Row("loadAfterCommit", "200 | 99 gold"),

            // Transactions without an annotation
            new Row("lockInTemplate", "200 | 89 open").inView("200 | 99 open"),
            new Row("changeInTemplate", "200 | 49 open, 0 open"),
            new Row("changeByHand", "200 | 50 open, 0 open"),
            new Row("changeLast?in=template", "200 | 50 open"),
            new Row("changeLast?in=manualTransaction", "200 | 50 open"),
            new Row("changeLast?in=frozenProxy", "200 | 50 open"),
            new Row("loadInFrozenProxy", "200 | 50 open"),
            new Row("hideAfterTemplate?detach=false", "200 | 100 open")
                .but(Difference.MISSES_THE_END_OF_A_TRANSACTION, "200 | 100 hidden"),
            new Row("hideAfterTemplate?detach=true", "200 | 100 open"),
            new Row("readAfterTemplate?flush=false", "200 50 | 50 open")
                .but(Difference.MISSES_THE_END_OF_A_TRANSACTION, "200 100 | 50 open"),
            new Row("readAfterTemplate?flush=true", "200 50 | 50 open"),
            new Row("lockAfterTransactionByHand?clear=false", "200 | 89 open")
                .but(Difference.MISSES_THE_END_OF_A_TRANSACTION, "200 | 99 open").inView("200 | 99 open"),
            new Row("lockAfterTransactionByHand?clear=true", "200 | 89 open"),
            new Row("templateAfterCommit", "200 | 99 open"));
    }

    static List<Row> entitiesInView() {
        Stream<Row> loadingLazily = Stream.of(
            new Row("hideInResponse", "200 [\"gold\"] | 99 open"),
            new Row("changeApart", "200 | 50 open"),
            new Row("addUnsaved", "200 | 100 open"));
        return Stream.concat(entities().stream().map(Row::asInView), loadingLazily).toList();
    }

    static List<Row> others() {
        return List.of(
            // Locks and caches
            new Row("raceSerializable", FAILURE + " | 90 open").refuses("Clerk.debitSerializably" + WEAKER),
            new Row("raceLocked", "200 | 89 open"),
            new Row("javaLock", "200 free | 80 open")
                .but(Difference.HOLDS_LOCKS_TO_THE_END, "200 a second debit would hang | 90 open"),
            new Row("rowLock", "200 | 88 open"),
            new Row("evict?again=false", "200 row 90, cache 90 | 90 open")
                .but(Difference.COMMITS_AFTER_THE_EVICTION, "200 row 90, cache 100 | 90 open, cached 100"),
            new Row("evict?again=true", "200 row 90, cache 90 | 90 open")
                .but(Difference.COMMITS_AFTER_THE_EVICTION, "200 row 90, cache 100 | 90 open"),
            new Row("evictThenFail?again=false", "409 WrongPin | 90 open")
                .but(Difference.ROLLS_BACK_AFTER_AN_EXCEPTION, "409 WrongPin | 100 open, cached 90"),
            new Row("evictThenFail?again=true", "409 WrongPin | 90 open")
                .but(Difference.ROLLS_BACK_AFTER_AN_EXCEPTION, "409 WrongPin | 100 open"),

            // One transaction
            new Row("isolation", "200 repeatable read | 100 open").refuses("Teller.repeatable" + WEAKER),
            new Row("catchAll", "200 serializable | 100 open").refuses("Teller.serializable" + WEAKER),
            new Row("isolationApart", "200 read committed | 100 open"),
            new Row("requiresNew", "409 WrongPin | 89 open")
                .but(Difference.ROLLS_BACK_AFTER_AN_EXCEPTION, "409 WrongPin | 90 open"),
            new Row("joined", "409 WrongPin | 90 open")
                .but(Difference.ROLLS_BACK_AFTER_AN_EXCEPTION, "409 WrongPin | 100 open"),
            new Row("manager?second=true", "200 | 90 open")
                .but(Difference.FAILS_IF_ANOTHER_MANAGER_COMMITS, "500 | 90 open"),
            new Row("manager?second=false", "200 | 90 open"),
            new Row("noRollbackFor", "403 wrong PIN | 100 blocked"),
            new Row("writeBeforeCatch?exempt=false", "403 wrong PIN | 90 open")
                .but(Difference.SENDS_THE_4XX_OF_A_DOOMED_TRANSACTION, "403 wrong PIN | 100 open"),
            new Row("writeBeforeCatch?exempt=true", "403 wrong PIN | 90 blocked"),
            new Row("nested?exempt=false", "200 wrong PIN | 100 open")
                .but(Difference.FAILS_IN_A_DOOMED_TRANSACTION, FAILURE + " | 100 open"),
            new Row("nested?exempt=true", "200 wrong PIN | 100 open"),
            new Row("exemptAfterWrite", "200 | 80 open"),
            new Row("duplicate?onConflict=false", "200 false | 100 open")
                .but(Difference.FAILS_IN_A_DOOMED_TRANSACTION, FAILURE + " | 100 open"),
            new Row("duplicate?onConflict=true", "200 false | 100 open"),
            new Row("findOrCreate", "200 created | 100 open, 0 open").refuses("Teller.open" + DOOMED),
            new Row("writeAfterCatch", "403 wrong PIN | 100 blocked").refuses("Teller.block" + DOOMED),
            new Row("writeAfterCatchInService", FAILURE + " | 100 open").refuses("Teller.block" + DOOMED),
            new Row("readAfterCatch", "403 balance 100 | 100 open"),
            new Row("onlyCatch", "403 wrong PIN | 100 open"),

            // Proxies
            new Row("secondProxy", "200 | 100 open, 0 open, fee 0"),
            new Row("circularService", "200 | 100 open, 0 open"),
            new Row("supportingService", "200 | 100 open, 0 open"),
            new Row("queryInSupportingService", "200 true | 100 open"),

            // Inheritance
            new Row("inherited", "200 97 | 97 open"),
            new Row("overridden", "200 97 | 97 open"),
            new Row("annotatedInInterface", "200 99 | 99 open"),
            new Row("mappedInInterface", "200 99 | 99 open"),

            // Statuses and error handlers
            new Row("status?code=201", "201 answer seen=1 | 99 open"),
            new Row("status?code=402", "402 answer seen=1 | 99 open"),
            new Row("status?code=429", "429 answer seen=1 | 99 open")
                .but(Difference.ROLLS_BACK_A_429_OR_5XX, "429 answer seen=1 | 100 open"),
            new Row("status?code=502", "502 answer seen=1 | 99 open")
                .but(Difference.ROLLS_BACK_A_429_OR_5XX, "502 answer seen=1 | 100 open"),
            new Row("statusException", "410 Gone | 99 open")
                .but(Difference.ROLLS_BACK_AFTER_AN_EXCEPTION, "410 Gone | 100 open"),
            new Row("statusWithReason", "410 Gone | 99 open"),
            new Row("cookieThenThrow", "409 WrongPin seen=1 | 100 open")
                .but(Difference.DROPS_COOKIES_AFTER_AN_EXCEPTION, "409 WrongPin | 100 open"),
            new Row("throwChecked?id=2", "409 NeedsReview | 100 open, 0 open")
                .but(Difference.ROLLS_BACK_AFTER_AN_EXCEPTION, "409 NeedsReview | 100 open"),
            new Row("throwChecked?id=1", FAILURE + " | 100 open"),

            // Parsers
            new Row("json", "200 97 | 97 open"),
            new Row("json", "400 Bad Request | 100 open").with(StoreCase.JSON, "{\"amount\": \"all\"}"),
            new Row("json", "400 Bad Request | 100 open").with(StoreCase.JSON, ""),
            new Row("json", "415 Unsupported Media Type | 100 open").with("text/plain", "3"),
            new Row("json", "200 97 | 97 open").with(StoreCase.JSON, "\uFEFF{\"amount\": 3}"),
            unhashable("{"),
            unhashable("{\"a\":1,\"a\":2}"),
            unhashable("\"\\ud83d\""),
            unhashable("\"\\u0000\""),
            new Row("entity", "200 café | 100 open").with("text/plain", "café"),
            new Row("entity", "200 a=x+y | 100 open").with(FORM, "a=x%20y"),
            new Row("stream", "200 a=x%20y | 100 open").with(FORM, "a=x%20y")
                .but(Difference.ENCODES_A_FORM_AGAIN, "200 a=x+y | 100 open"),
            new Row("form", "200 97 | 97 open").with(FORM, "amount=3"),
            new Row("form?amount=4", "200 96 | 96 open").with(MULTIPART, PARTS),
            new Row("parts", "200 3 for bill.txt | 100 open").with(MULTIPART, PARTS),
            new Row("screened", "200 [] | 100 open").with(MULTIPART, PARTS),
            new Row("cast", "200 3 bytes | 100 open").with(MULTIPART, PARTS));
    }

    private static Row ownWrite(String method, String outcome) {
        return new Row("ownWrite?by=" + method, FAILURE + " | 100 open")
            .but(Difference.NEEDS_NO_TRANSACTIONAL, outcome);
    }

    private static Row unhashable(String json) {
        return new Row("entity", "200 " + json + " | 100 open").with(StoreCase.JSON, json)
            .but(Difference.REFUSES_JSON_THAT_IT_CANNOT_HASH, "400 request_malformed | 100 open");
    }

    @BeforeAll
    static void startInView() {
        bankInView = SpringApplication.run(Bank.class, arguments(true));
    }

    @AfterAll
    static void stopInView() {
        bankInView.close();
    }

    @ParameterizedTest
    @MethodSource({"entities", "others"})
    void aHandlerDoesTheSameBothWays(Row row) {
        assertBothWays(bank, row);
    }

    @ParameterizedTest
    @MethodSource("entitiesInView")
    void alsoWithOpenInView(Row row) {
        assertBothWays(bankInView, row);
    }

    private void assertBothWays(ConfigurableApplicationContext service, Row row) {
        HttpRequest.Builder request = post(service, "/" + row.path, row.type, row.body);
        assertEquals(row.unwrapped, outcomeOf(StoreCase.send(request)), "without a key: " + row);

        reset();
        HttpResponse<String> first = sendWithKey(request);
        assertEquals(row.wrapped, outcomeOf(first), "with a key: " + row);
        if (row.refusal != null) {
            assertMisuse(row.refusal, first);
        }
        if (first.statusCode() < 400) {
            StoreCase.assertReplay(first, sendWithKey(request));
            assertEquals(row.wrapped, outcomeOf(first), "after a replay: " + row);
        }
    }

    /** An error page has a timestamp and a path, so only its error counts. */
    private static String outcomeOf(HttpResponse<String> response) {
        bank.getBean(Rival.class).awaitEnd();
        String body = response.body().replaceAll(".*\"(?:error|code)\": ?\"([^\"]+)\".*", "$1");
        String cookies = String.join(" ", response.headers().allValues("Set-Cookie"));
        String rows = jdbc.queryForObject("""
            SELECT concat_ws(', ', string_agg(balance || ' ' || state, ', ' ORDER BY id),
                             (SELECT 'fee ' || fee FROM terms WHERE fee <> 5),
                             (SELECT 'version ' || version FROM terms WHERE version <> 2),
                             (SELECT 'no terms' WHERE NOT EXISTS (SELECT FROM terms)),
                             (SELECT string_agg(tags, ', ') FROM wallet_tags WHERE tags <> 'gold'))
            FROM wallet""", String.class);
        Clerk clerk = bank.getBean(Clerk.class);
        String stale = clerk.cachedBalance() == clerk.balance() ? "" : ", cached " + clerk.cachedBalance();
        return (response.statusCode() + " " + body + " " + cookies).strip() + " | " + rows + stale;
    }
}
