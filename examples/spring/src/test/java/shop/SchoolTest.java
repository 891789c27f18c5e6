package shop;

import static idem.Testing.deliver;
import static java.nio.charset.StandardCharsets.UTF_8;
import static org.assertj.core.api.Assertions.assertThat;
import static org.assertj.core.api.Assertions.assertThatThrownBy;
import static org.awaitility.Awaitility.await;
import static org.mockito.ArgumentMatchers.any;
import static org.mockito.Mockito.times;
import static org.mockito.Mockito.verify;
import static org.mockito.Mockito.verifyNoInteractions;
import static org.mockito.Mockito.when;
import static org.springframework.test.web.servlet.request.MockMvcRequestBuilders.post;

import idem.Idem;
import idem.Inbox;
import idem.Inbox.Outcome;
import idem.Message;
import idem.Testing;
import java.time.Duration;
import java.util.List;
import java.util.UUID;
import java.util.concurrent.TimeoutException;
import org.junit.jupiter.api.BeforeEach;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.condition.EnabledIfEnvironmentVariable;
import org.springframework.beans.factory.annotation.Autowired;
import org.springframework.boot.test.context.SpringBootTest;
import org.springframework.context.SmartLifecycle;
import org.springframework.jdbc.core.JdbcTemplate;
import org.springframework.mock.web.MockHttpServletResponse;
import org.springframework.test.context.ActiveProfiles;
import org.springframework.test.context.bean.override.mockito.MockitoBean;
import org.springframework.test.web.servlet.MockMvc;
import org.springframework.test.web.servlet.setup.MockMvcBuilders;
import org.springframework.web.context.WebApplicationContext;
import shop.payments.Bank;
import shop.payments.Payment;

/** Both services on one database, without Kafka or a bank. No test is @Transactional: a call has to commit. */
@EnabledIfEnvironmentVariable(named = "TEST_DATABASE_URL", matches = ".+")
@ActiveProfiles({"enrollment", "payments"})
@SpringBootTest(properties = {
    "spring.main.web-application-type=servlet",
    "spring.datasource.url=${TEST_DATABASE_URL}", "spring.datasource.username=school_test",
    "spring.flyway.user=school_test", "spring.flyway.locations=classpath:db",
    "spring.kafka.listener.auto-startup=false", "bank.recover-every=1d", "idem.namespace=payments/test"})
class SchoolTest {
    private static final String PURCHASE = """
        {"offering_id": "sql-101", "amount_cents": 4990, "currency": "EUR", "payment_method_token": "tok_1"}""";

    @MockitoBean
    private Bank bank;
    @Autowired
    private SmartLifecycle paymentWorker;
    @Autowired
    private JdbcTemplate db;
    private MockMvc web;
    private Inbox enrollment;

    @BeforeEach
    void empty(WebApplicationContext context) {
        web = MockMvcBuilders.webAppContextSetup(context).build();
        enrollment = Testing.inboxOf(context.getBean(Idem.class), "enrollment");
        paymentWorker.stop();       // or it might call the mock while a test sets that up
        db.execute("SELECT idem.test_reset(); TRUNCATE payment, seat, refund");
    }

    @Test
    void aRetryGetsTheSameBytesAndIsNotCharged() throws Exception {
        when(bank.capture(any(), any())).thenReturn(approved("a"));
        MockHttpServletResponse first = pay("k", PURCHASE);
        MockHttpServletResponse retry = pay("k", PURCHASE.replace("{", "{\"sent_at\": 2, "));

        assertThat(first.getStatus()).isEqualTo(201);
        assertThat(retry.getContentAsByteArray()).isEqualTo(first.getContentAsByteArray());
        assertThat(pay("k", PURCHASE.replace("4990", "1")).getStatus()).isEqualTo(409);
        verify(bank, times(1)).capture(any(), any());
        assertThat(column("SELECT state FROM payment")).containsExactly("AUTHORIZED");
        assertThat(events()).singleElement().asString().doesNotContain("tok_1");
    }

    @Test
    void aDeclineIsStored() throws Exception {
        when(bank.capture(any(), any())).thenReturn(new Bank.Verdict(Payment.State.DECLINED, "d"));

        assertThat(List.of(pay("k", PURCHASE).getStatus(), pay("k", PURCHASE).getStatus())).containsOnly(402);
        assertThat(column("SELECT topic FROM idem.test_events()")).containsExactly("payments.payment-declined");
    }

    @Test
    void aBadRequestReachesNoBank() throws Exception {
        for (String body : List.of("", "null", "{}", PURCHASE.replace("4990", "49.9"), PURCHASE.replace("4990", "0"),
                PURCHASE.replace("{", "{\"amount_cents\": 1, "))) {
            assertThat(pay("k", body).getContentAsString()).as(body).contains("request_malformed");
        }
        assertThat(pay("undefined", PURCHASE).getContentAsString()).contains("idempotency_key_malformed");
        verifyNoInteractions(bank);
    }

    @Test
    void recoveryFinishesAPaymentWhoseProcessHasDied() throws Exception {
        when(bank.capture(any(), any())).thenThrow(new InternalError("killed")).thenReturn(approved("a"));
        assertThatThrownBy(() -> pay("k", PURCHASE)).hasRootCauseMessage("killed");
        assertThat(pay("k", PURCHASE).getStatus()).isEqualTo(409);

        db.execute("SELECT idem.test_end_lease('asha', 'k')");
        paymentWorker.start();
        await().atMost(Duration.ofMinutes(1)).until(() -> column("SELECT state FROM payment").contains("AUTHORIZED"));

        assertThat(pay("k", PURCHASE).getStatus()).isEqualTo(201);
        assertThat(events()).hasSize(1);
    }

    @Test
    void aBankThatDoesNotAnswerLeavesThePaymentPending() throws Exception {
        when(bank.capture(any(), any())).thenThrow(new TimeoutException());

        assertThat(pay("k", PURCHASE).getStatus()).isEqualTo(503);
        assertThat(column("SELECT state FROM payment")).containsExactly("PENDING");
        assertThat(events()).isEmpty();
    }

    @Test
    void anEventGivesOneSeatAndASecondPaymentARefund() throws Exception {
        when(bank.capture(any(), any())).thenReturn(approved("a"), approved("b"));
        pay("one", PURCHASE);
        pay("two", PURCHASE);
        for (UUID eventId : db.queryForList("SELECT event_id FROM idem.test_events()", UUID.class)) {
            assertThat(deliver(enrollment, eventId)).isEqualTo(Outcome.APPLIED);
            assertThat(deliver(enrollment, eventId)).isEqualTo(Outcome.DUPLICATE);
        }

        assertThat(column("SELECT offering_id FROM seat")).containsExactly("sql-101");
        assertThat(column("SELECT principal_id FROM refund")).containsExactly("asha");
    }

    @Test
    void aPaymentThatAFailoverRepeatsIsAppliedOnce() throws Exception {
        when(bank.capture(any(), any())).thenReturn(approved("a"), approved("a"), approved("b"), approved("b"));
        payAndFailOver("one");
        payAndFailOver("one");
        assertThat(column("SELECT offering_id FROM seat")).containsExactly("sql-101");
        assertThat(column("SELECT principal_id FROM refund")).isEmpty();

        payAndFailOver("two");
        payAndFailOver("two");
        assertThat(column("SELECT principal_id FROM refund")).containsExactly("asha");
    }

    @Test
    void aKeyThatIdemHasForgottenIsNotChargedAgain() throws Exception {
        when(bank.capture(any(), any())).thenReturn(approved("a"), approved("b"));
        pay("k", PURCHASE);
        db.execute("SELECT idem.test_reset()");

        assertThatThrownBy(() -> pay("k", PURCHASE)).hasStackTraceContaining("payment_call_id_key");
        verify(bank, times(1)).capture(any(), any());
    }

    @Test
    void anEventWithCardDataBecomesAMaskedLetter() {
        byte[] value = "{\"card\": {\"pan\": \"4111\"}}".getBytes(UTF_8);
        // deliver would throw the handler's exception, and store no dead letter.
        List<byte[]> headers = List.of("ce_type".getBytes(UTF_8), "payments.payment-authorized".getBytes(UTF_8));
        enrollment.handle(new Message("payments.payment-authorized", 0, 0, "event-1", null, value, headers));

        assertThat(column("SELECT convert_from(value, 'UTF8') FROM idem.dead_letter WHERE masked"))
            .containsExactly("{\"card\": {\"pan\": \"***\"}}");
    }

    private MockHttpServletResponse pay(String key, String body) throws Exception {
        return web.perform(post("/payments").header("Authorization", "Bearer token-of-asha")
            .header("Idempotency-Key", key).content(body)).andReturn().getResponse();
    }

    /** The consumer applies the event, and then the payments service loses all that it has written. */
    private void payAndFailOver(String key) throws Exception {
        assertThat(pay(key, PURCHASE).getStatus()).isEqualTo(201);
        UUID eventId = db.queryForObject("SELECT event_id FROM idem.test_events()", UUID.class);
        assertThat(deliver(enrollment, eventId)).isEqualTo(Outcome.APPLIED);
        db.execute("SELECT idem.test_reset(); TRUNCATE payment");
    }

    private List<String> events() {
        return column("SELECT payload::text FROM idem.test_events()");
    }

    private List<String> column(String query) {
        return db.queryForList(query, String.class);
    }

    private static Bank.Verdict approved(String reference) {
        return new Bank.Verdict(Payment.State.AUTHORIZED, reference);
    }
}
