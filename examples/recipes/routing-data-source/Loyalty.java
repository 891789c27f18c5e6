package shop.tenants;

import idem.Idem;
import idem.Inbox;
import java.nio.charset.StandardCharsets;
import java.util.Map;
import java.util.concurrent.ConcurrentHashMap;
import org.apache.kafka.clients.consumer.ConsumerRecord;
import org.apache.kafka.common.header.Header;
import org.springframework.kafka.annotation.KafkaListener;
import org.springframework.scheduling.annotation.Scheduled;
import org.springframework.stereotype.Component;

/** A listener for all tenants. Each has a consumer name of its own, so that tenants can share a database. */
@Component
class Loyalty {
    private final Map<String, Inbox> inboxes = new ConcurrentHashMap<>();
    private final Tenants tenants;
    private final Idem idem;
    private final Wallets wallets;
    private final Inbox withoutTenant;

    Loyalty(Tenants tenants, Idem idem, Wallets wallets) {
        this.tenants = tenants;
        this.idem = idem;
        this.wallets = wallets;
        tenants.all().forEach(this::inboxOf);   // so that idem sees at the start that this listener has inboxes
        withoutTenant = idem.inbox("loyalty-without-tenant", message -> {
            throw new IllegalArgumentException("no tenant header; send the event with one, and discard this letter");
        }).ordered(false);
    }

    Inbox inboxOf(String tenant) {
        return inboxes.computeIfAbsent("loyalty:" + tenant, name ->
            idem.inboxByType(name, Map.of("order-placed", wallets::addPoint)).ignoredTypes("order-cancelled"));
    }

    @KafkaListener(id = "loyalty", topics = "shop.orders")
    void handle(ConsumerRecord<byte[], byte[]> record) {
        Header header = record.headers().lastHeader("tenant");
        if (header == null || header.value() == null) {
            withoutTenant.consume(record);      // a dead letter in the default data source
            return;
        }
        String tenant = new String(header.value(), StandardCharsets.UTF_8);
        tenants.runAs(tenant, () -> inboxOf(tenant).consume(record));
    }

    @Scheduled(fixedDelay = 1000)
    void retryDeadLetters() {
        tenants.forEach(tenant -> inboxOf(tenant).handleRequeued());
    }
}
