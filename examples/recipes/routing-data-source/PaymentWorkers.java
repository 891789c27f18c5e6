package shop.tenants;

import idem.Idem;
import javax.sql.DataSource;
import org.springframework.context.SmartLifecycle;
import org.springframework.jdbc.core.JdbcTemplate;
import org.springframework.jdbc.support.JdbcTransactionManager;

/** A worker for each tenant. It and its callbacks use that tenant's own pool, and never the routing data source. */
class PaymentWorkers {
    static SmartLifecycle workerOf(String tenant, DataSource pool, Bank bank, String namespace) {
        var idem = new Idem(pool, new JdbcTransactionManager(pool));
        var payments = new Payments(idem, new JdbcTemplate(pool), bank, namespace);
        return payments.callOf(tenant).work(4, payments::ask);
    }
}
