package idem.outside;

import static org.junit.jupiter.api.Assertions.assertInstanceOf;
import static org.junit.jupiter.api.Assertions.assertThrows;

import idem.Idem;
import idem.Misuse;
import java.util.Map;
import org.junit.jupiter.api.Test;
import org.springframework.jdbc.datasource.SimpleDriverDataSource;
import org.springframework.jdbc.support.JdbcTransactionManager;

/** It is in another package, like an application. */
class MisuseTest {
    @Test
    void anApplicationCanCatchItByEitherClass() {
        var source = new SimpleDriverDataSource();
        var idem = new Idem(source, new JdbcTransactionManager(source));
        assertInstanceOf(IllegalStateException.class,
            assertThrows(Misuse.class, () -> idem.inboxByType("wallet", Map.of())));
    }
}
