package idem.internal.consumer;

import static org.apache.kafka.clients.consumer.ConsumerConfig.AUTO_OFFSET_RESET_CONFIG;
import static org.apache.kafka.clients.consumer.ConsumerConfig.BOOTSTRAP_SERVERS_CONFIG;
import static org.apache.kafka.clients.consumer.ConsumerConfig.CLIENT_ID_CONFIG;
import static org.apache.kafka.clients.consumer.ConsumerConfig.ENABLE_AUTO_COMMIT_CONFIG;
import static org.apache.kafka.clients.consumer.ConsumerConfig.FETCH_MAX_BYTES_CONFIG;
import static org.apache.kafka.clients.consumer.ConsumerConfig.FETCH_MAX_WAIT_MS_CONFIG;
import static org.apache.kafka.clients.consumer.ConsumerConfig.GROUP_ID_CONFIG;
import static org.apache.kafka.clients.consumer.ConsumerConfig.ISOLATION_LEVEL_CONFIG;
import static org.apache.kafka.clients.consumer.ConsumerConfig.MAX_PARTITION_FETCH_BYTES_CONFIG;
import static org.apache.kafka.clients.consumer.ConsumerConfig.MAX_POLL_RECORDS_CONFIG;
import static org.apache.kafka.clients.consumer.ConsumerConfig.METADATA_MAX_AGE_CONFIG;

import idem.Misuse;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.concurrent.atomic.AtomicInteger;
import org.apache.kafka.clients.consumer.CloseOptions;
import org.apache.kafka.clients.consumer.Consumer;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.common.config.ConfigDef;
import org.apache.kafka.common.serialization.ByteArrayDeserializer;
import org.springframework.kafka.core.ConsumerFactory;
import org.springframework.kafka.core.ConsumerFactory.Listener;

/** Opens Kafka's client with a factory's settings. Its own consumers may have deserializers that no setting undoes. */
public final class KafkaClients {
    private static final int METADATA_MILLIS = 60_000;  // for added partitions; Kafka would take five minutes
    private static final AtomicInteger OPENED = new AtomicInteger();

    /**
     * The client keeps a paused partition's fetch, and with it the whole response, and a poll may overfill a lane. So
     * all three are smaller than Kafka's defaults. The shorter wait keeps up the rate of a busy partition, whose next
     * fetch has to wait for that of the idle ones.
     */
    private static final Map<String, Integer> SMALL_FETCHES = Map.of(MAX_PARTITION_FETCH_BYTES_CONFIG, 256 << 10,
        FETCH_MAX_BYTES_CONFIG, 2 << 20, MAX_POLL_RECORDS_CONFIG, 100, FETCH_MAX_WAIT_MS_CONFIG, 100);

    private final ConsumerFactory<?, ?> factory;

    public KafkaClients(ConsumerFactory<?, ?> factory) {
        this.factory = factory;
    }

    public String brokers() {
        return brokersOf(factory.getConfigurationProperties());
    }

    /** The setting may be text or a list. */
    static String brokersOf(Map<String, Object> settings) {
        Object brokers = settings.get(BOOTSTRAP_SERVERS_CONFIG);
        return String.valueOf(ConfigDef.parseType(BOOTSTRAP_SERVERS_CONFIG, brokers, ConfigDef.Type.LIST));
    }

    /** The factory's group may be that of the listener that this consumer replaces, or that of an unrelated one. */
    public String defaultGroup(String inboxName) {
        Object configured = factory.getConfigurationProperties().get(GROUP_ID_CONFIG);
        if (configured != null && !configured.equals(inboxName)) {
            throw new Misuse(("the inbox is named '%s', but the ConsumerFactory has the group '%s'; add "
                + "group(\"%1$s\"), or else the group of the listener that this consumer replaces, which is its "
                + "groupId, its id or '%2$s'")
                .formatted(inboxName, configured));
        }
        return inboxName;
    }

    public Consumer<byte[], byte[]> open(String group) {
        return new Client(settingsFor(group), factory);
    }

    public Map<String, Object> settingsFor(String group) {
        Map<String, Object> settings = new HashMap<>(factory.getConfigurationProperties());
        settings.put(GROUP_ID_CONFIG, group);
        settings.put(ENABLE_AUTO_COMMIT_CONFIG, false);
        settings.put(AUTO_OFFSET_RESET_CONFIG, "none");     // the database says where a partition goes on
        settings.put(ISOLATION_LEVEL_CONFIG, "read_committed");
        settings.putIfAbsent(METADATA_MAX_AGE_CONFIG, METADATA_MILLIS);
        SMALL_FETCHES.forEach(settings::putIfAbsent);
        settings.computeIfPresent(CLIENT_ID_CONFIG, (key, id) -> id + "-idem-" + OPENED.incrementAndGet());
        return settings;
    }

    /** The factory's listeners learn of it as of any other, so that Micrometer exports its metrics. */
    private static final class Client extends KafkaConsumer<byte[], byte[]> {
        private final String id = "idem-" + OPENED.incrementAndGet();
        private final List<Listener<byte[], byte[]>> listeners;

        @SuppressWarnings("unchecked")
        Client(Map<String, Object> settings, ConsumerFactory<?, ?> factory) {
            super(settings, new ByteArrayDeserializer(), new ByteArrayDeserializer());
            listeners = ((ConsumerFactory<byte[], byte[]>) factory).getListeners();
            listeners.forEach(listener -> listener.consumerAdded(id, this));
        }

        @Override
        public void close(CloseOptions options) {
            listeners.forEach(listener -> listener.consumerRemoved(id, this));
            super.close(options);
        }
    }
}
