package idem;

import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import java.lang.reflect.Proxy;
import java.sql.Connection;
import java.sql.DatabaseMetaData;
import java.sql.SQLException;
import java.time.Duration;
import javax.sql.DataSource;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.function.Executable;
import org.springframework.jdbc.support.JdbcTransactionManager;
import org.springframework.transaction.support.TransactionTemplate;

/** A database that is not PostgreSQL is named as the cause. */
class OtherDatabaseTest {
    private final DataSource h2 = likeH2(DataSource.class);
    private final JdbcTransactionManager manager = new JdbcTransactionManager(h2);
    private final Idem idem = new Idem(h2, manager);

    @AfterEach
    void close() {
        idem.close();
    }

    @Test
    void inOnce() {
        assertExplained(() -> idem.once("order", 1, "k", null, id -> DatabaseCase.CREATED));
    }

    @Test
    void inEmit() {
        assertExplained(() -> new TransactionTemplate(manager).execute(status -> idem.emit("t", 1, "e", "{}")));
    }

    @Test
    void inACall() {
        Call<Object, String> call = idem.call("sms", Object.class).namespace("test").timeout(Duration.ofMinutes(5))
            .prepare(attempt -> { })
            .send((attempt, left) -> "sent")
            .respond((attempt, result) -> DatabaseCase.CREATED)
            .settle((attempt, result) -> { })
            .unknown(id -> { })
            .build();
        assertExplained(() -> call.run(1, "k", null, null));
        assertExplained(() -> new TransactionTemplate(manager).execute(status -> call.schedule(1, "k", null)));
    }

    @Test
    void inAnInbox() {
        Inbox inbox = idem.inbox("warehouse", message -> { });
        assertExplained(() -> {
            throw assertThrows(Unhandled.class, () -> inbox.handle(DatabaseCase.MESSAGE)).getCause();
        });
        assertExplained(() -> Testing.deliver(inbox, "placed", "{}"));
    }

    private static void assertExplained(Executable action) {
        String message = assertThrows(Misuse.class, action).getMessage();
        assertTrue(message.startsWith("idem needs PostgreSQL, but the data source is H2"), message);
    }

    /** It has transactions, but refuses each statement. */
    private static <T> T likeH2(Class<T> type) {
        return type.cast(Proxy.newProxyInstance(OtherDatabaseTest.class.getClassLoader(), new Class<?>[] {type},
            (self, method, arguments) -> switch (method.getName()) {
                case "getConnection" -> likeH2(Connection.class);
                case "getMetaData" -> likeH2(DatabaseMetaData.class);
                case "getDatabaseProductName", "toString" -> "H2";
                case "unwrap" -> throw new SQLException("Invalid value", "90008");
                case "prepareStatement" -> throw new SQLException("Syntax error", "42001");
                case "hashCode" -> System.identityHashCode(self);
                case "equals" -> System.identityHashCode(self) == System.identityHashCode(arguments[0]);
                default -> method.getReturnType() == boolean.class ? false : null;
            }));
    }
}
