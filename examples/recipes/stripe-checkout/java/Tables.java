package shop.checkout;

import idem.Misuse;
import idem.Unavailable;
import java.sql.Connection;
import java.sql.SQLException;
import java.sql.SQLWarning;
import java.util.List;
import java.util.Optional;
import java.util.UUID;
import java.util.function.Supplier;
import javax.sql.DataSource;
import org.postgresql.util.PSQLWarning;
import org.springframework.jdbc.core.simple.JdbcClient;
import org.springframework.jdbc.datasource.DataSourceUtils;
import org.springframework.jdbc.support.JdbcTransactionManager;
import org.springframework.stereotype.Component;
import org.springframework.transaction.support.TransactionSynchronization;
import org.springframework.transaction.support.TransactionSynchronizationManager;
import org.springframework.transaction.support.TransactionTemplate;

/** What paying and refunding share of the database. */
@Component("checkout.tables")
class Tables {
    record Order(String state, long amount, String currency) { }

    private final DataSource dataSource;
    private final JdbcClient db;
    private final TransactionTemplate transactions;

    Tables(DataSource dataSource) {
        this.dataSource = dataSource;
        db = JdbcClient.create(dataSource);
        // JPA's manager may give the connection back before CommitCheck has seen it.
        transactions = new TransactionTemplate(new JdbcTransactionManager(dataSource));
    }

    /** A statement for the transaction that is open, which is either one of this class or one of idem's. */
    JdbcClient.StatementSpec sql(String sql, Object... values) {
        return db.sql(sql).params(values);
    }

    /** In a transaction of its own. */
    <T> List<T> query(Class<T> row, String sql, Object... values) {
        return transactionFor(() -> sql(sql, values).query(row).list());
    }

    void transaction(Runnable work) {
        transactionFor(() -> {
            work.run();
            return null;
        });
    }

    /** It joins no other, which would commit too late, and would hold its locks during the requests to Stripe. */
    <T> T transactionFor(Supplier<T> work) {
        if (TransactionSynchronizationManager.isActualTransactionActive()
                || TransactionSynchronizationManager.isSynchronizationActive()) {
            throw new Misuse("the checkout commits its own transactions; "
                + "remove @Transactional, whatever its propagation, from the methods and tests that lead here");
        }
        return transactions.execute(_ -> {
            Connection connection = DataSourceUtils.getConnection(dataSource);
            TransactionSynchronizationManager.registerSynchronization(new CommitCheck(connection));
            return work.get();
        });
    }

    /** All that changes an order's money takes turns here. Under REPEATABLE READ, SELECT FOR UPDATE would not do. */
    Optional<Order> lock(UUID order) {
        return sql("UPDATE orders SET state = state WHERE order_id = ? RETURNING state, amount, currency", order)
            .query(Order.class).optional();
    }

    /** A missing key would be the same each time, so that a second refund or renewal passed for a repeat. */
    static void requireId(String value, String name) {
        if (value == null || value.isEmpty()) {
            throw new IllegalArgumentException("the " + name + " is missing");
        }
    }

    /** If a commit's wait for the standby is cancelled, the server only warns, although a failover could lose it. */
    private record CommitCheck(Connection connection) implements TransactionSynchronization {
        @Override
        public void afterCommit() {
            try {
                for (SQLWarning each = connection.getWarnings(); each != null; each = each.getNextWarning()) {
                    if (each instanceof PSQLWarning warning
                            && "SyncRepWaitForLSN".equals(warning.getServerErrorMessage().getRoutine())) {
                        throw new Unavailable("the standby may lack this commit: try again", warning);
                    }
                }
            } catch (SQLException error) {
                throw new Unavailable("the commit could not be checked: try again", error);
            }
        }
    }
}
