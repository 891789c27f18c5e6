package idem;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertThrows;

import idem.bank.Note;
import idem.bank.Rival;
import jakarta.persistence.EntityManager;
import java.time.Duration;
import java.util.List;
import java.util.Map;
import java.util.function.Consumer;
import org.hibernate.Session;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.BeforeEach;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.ValueSource;
import org.springframework.dao.DataIntegrityViolationException;
import org.springframework.transaction.support.TransactionTemplate;

/** Before an event or a scheduled call, JPA writes what it has deferred. */
class EmitFlushTest extends BankCase {
    private static final long FIRST = -1;

    private final Idem idem = bank.getBean(Idem.class);
    private final EntityManager entities = bank.getBean(EntityManager.class);

    @BeforeEach
    void insertNote() {
        jdbc.update("INSERT INTO note VALUES (?, 'tea')", FIRST);
    }

    @AfterEach
    void removeListener() {
        Note.LISTENER.remove();
    }

    @Test
    void theLastEventOfAKeyAgreesWithItsRow() {
        Rival rival = bank.getBean(Rival.class);
        inTransaction(() -> {
            changeAndEmit("cake");
            rival.start(() -> inTransaction(() -> changeAndEmit("pie")));
        });
        rival.awaitEnd();
        assertEquals(List.of("cake", "pie"), column("SELECT payload ->> 'text' FROM idem.test_events()"));
        assertEquals(List.of("pie"), column("SELECT text FROM note"));
    }

    @Test
    void otherCodeThatHibernateCallsFlushesToo() {
        inTransaction(() -> entities.unwrap(Session.class).doWork(connection -> {
            changeAndEmit("cake");
            assertEquals(List.of("cake"), column("SELECT text FROM note"));
        }));
    }

    @Test
    void aFailureIsTranslatedAsAtTheCommit() {
        jdbc.update("INSERT INTO note VALUES (-2, 'cake')");
        assertThrows(DataIntegrityViolationException.class, () -> inTransaction(() -> changeAndEmit("cake")));
    }

    @ParameterizedTest
    @ValueSource(strings = {"PrePersist", "PostPersist", "PostLoad", "PreUpdate", "PostUpdate",
        "PreRemove", "PostRemove"})
    void anEntityListenerCanEmitAndSchedule(String chosen) {
        Call<Object, String> mail = idem.call("mail", Object.class).namespace("test").timeout(Duration.ofMinutes(5))
            .send((attempt, left) -> "sent").build();
        Consumer<String> listener = callback -> {
            if (callback.equals(chosen)) {
                idem.emit("notes", FIRST, callback, "{}");
                mail.schedule("system:mail", callback, null);
            }
        };
        Note.LISTENER.set(listener);

        inTransaction(() -> {
            Note first = entities.find(Note.class, FIRST);
            first.reply = new Note();
            first.reply.text = "cake";
            entities.persist(first.reply);
            entities.flush();
            entities.remove(first);
        });

        assertEquals(List.of(chosen), column("SELECT event_type FROM idem.outbox"));
        assertEquals(List.of(chosen), column("SELECT idempotency_key FROM idem.idempotency"));
        assertEquals(List.of("cake"), column("SELECT text FROM note"));
    }

    private void changeAndEmit(String text) {
        entities.find(Note.class, FIRST).text = text;
        idem.emit("notes", FIRST, "changed", Map.of("text", text));
    }

    private static void inTransaction(Runnable work) {
        bank.getBean(TransactionTemplate.class).executeWithoutResult(status -> work.run());
    }

    private static List<String> column(String query) {
        return jdbc.queryForList(query, String.class);
    }
}
