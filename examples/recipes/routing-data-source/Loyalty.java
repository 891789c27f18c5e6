package shop.tenants;

import idem.Idem;
import idem.Inbox;
import idem.InboxConsumer;
import idem.Message;
import java.nio.charset.StandardCharsets;
import java.util.Map;
import javax.sql.DataSource;
import org.springframework.jdbc.core.JdbcTemplate;
import org.springframework.jdbc.support.JdbcTransactionManager;
import org.springframework.kafka.core.ConsumerFactory;

/** A consumer for each tenant. It and its effect use that tenant's own pool, and never the routing data source. */
class Loyalty {
    private static final String TOPIC = "shop.orders";

    /** Each has a name and a group of its own, so it reads the whole topic, and tenants can share a database. */
    static InboxConsumer consumerOf(String tenant, DataSource pool, Wallets wallets, ConsumerFactory<?, ?> kafka) {
        var idem = new Idem(pool, new JdbcTransactionManager(pool));
        var db = new JdbcTemplate(pool);
        Inbox.Effect addPoint = message -> {
            if (tenant.equals(tenantOf(message))) {
                wallets.addPoint(db, message);
            }
        };
        String name = "loyalty:" + tenant;
        Inbox inbox = idem.inboxByType(name, Map.of("order-placed", addPoint)).ignoredTypes("order-cancelled");
        return InboxConsumer.of(inbox, kafka, TOPIC).group(name);
    }

    /** Every tenant passes over an event without the header, so this one keeps it as a dead letter. */
    static InboxConsumer consumerWithoutTenant(Idem idem, ConsumerFactory<?, ?> kafka) {
        Inbox inbox = idem.inbox("loyalty-without-tenant", message -> {
            if (tenantOf(message) == null) {
                throw new IllegalArgumentException("no tenant header; send a new event with one, and discard this");
            }
        });
        return InboxConsumer.of(inbox.ordered(false), kafka, TOPIC).group("loyalty-without-tenant");
    }

    private static String tenantOf(Message message) {
        byte[] tenant = message.header("tenant");
        return tenant == null ? null : new String(tenant, StandardCharsets.UTF_8);
    }
}
