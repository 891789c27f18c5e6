package idem.internal.listener;

import static org.apache.kafka.clients.consumer.ConsumerConfig.KEY_DESERIALIZER_CLASS_CONFIG;
import static org.apache.kafka.clients.consumer.ConsumerConfig.VALUE_DESERIALIZER_CLASS_CONFIG;

import idem.Idempotent;
import idem.Inbox;
import idem.InboxConsumer;
import idem.internal.inbox.AnnotatedConsumers;
import java.util.ArrayList;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.Set;
import java.util.TreeMap;
import java.util.concurrent.ConcurrentHashMap;
import java.util.stream.Stream;
import org.apache.kafka.clients.consumer.ConsumerConfig;
import org.springframework.core.annotation.AnnotationUtils;
import org.springframework.kafka.core.ConsumerFactory;
import org.springframework.kafka.core.DefaultKafkaConsumerFactory;

/** The annotated methods that have one inbox's name, and the consumer that they share. */
final class ListenerInbox {
    /** Those of one database. */
    private record All(Map<String, ListenerInbox> byName) { }

    private final Application application;
    private final List<ListenerMethod> methods = new ArrayList<>();
    private volatile InboxConsumer consumer;

    private ListenerInbox(Application application) {
        this.application = application;
    }

    static ListenerInbox add(Application application, ListenerMethod method) {
        ListenerInbox inbox = application.database().attached(All.class, () -> new All(new ConcurrentHashMap<>()))
            .byName().computeIfAbsent(method.declared().options().value(), _ -> new ListenerInbox(application));
        inbox.add(method);
        return inbox;
    }

    InboxConsumer consumer() {
        return consumer;
    }

    private void add(ListenerMethod method) {
        Declaration declared = method.declared();
        declared.refuseIf(consumer != null && consumer.isRunning(),
            "is registered after its inbox has started to consume. Give its bean @Lazy(false)");
        methods.forEach(earlier -> requireFit(method, earlier));
        declared.refuseIf(declared.options().types().length == 0 && declared.options().ignoredTypes().length > 0,
            "has ignoredTypes, but takes every type. Name its types too");
        methods.add(method);

        Inbox inbox = newInbox(declared.options());
        consumer = InboxConsumer.of(inbox, clientsOf(method), declared.endpoint().getTopics().toArray(String[]::new))
            .group(method.group()).concurrency(method.concurrency()).batchSize(declared.options().batchSize());
        AnnotatedConsumers.of(application.database()).put(declared.options().value(), consumer);
    }

    private Inbox newInbox(Idempotent options) {
        Map<String, Inbox.Effect> byType = new HashMap<>();
        methods.forEach(method -> typesOf(method).forEach(type -> byType.put(type, method)));
        Inbox inbox = byType.isEmpty()
            ? application.idem().inbox(options.value(), methods.getFirst())
            : application.idem().inboxByType(options.value(), byType);
        if (!options.eventId().isEmpty()) {
            inbox.eventId(application.beans().getBean(options.eventId(), Inbox.EventId.class));
        }
        application.coreOf().apply(inbox).keepTimestamps();
        return inbox.ignoredTypes(options.ignoredTypes()).ordered(options.ordered())
            .maxAttempts(options.maxAttempts()).mask(options.mask());
    }

    /** The factory's listeners export the client's metrics. */
    @SuppressWarnings("unchecked")
    private static ConsumerFactory<?, ?> clientsOf(ListenerMethod method) {
        var clients = new DefaultKafkaConsumerFactory<>(method.settings());
        ((ConsumerFactory<Object, Object>) method.factory()).getListeners().forEach(clients::addListener);
        return clients;
    }

    private static void requireFit(ListenerMethod method, ListenerMethod earlier) {
        String shares = "shares the inbox '" + method.declared().options().value() + "' with "
            + earlier.declared().name();
        method.declared().refuseIf(typesOf(method).isEmpty() || typesOf(earlier).isEmpty(),
            shares + ", but one of them takes every type. Name the types of both");
        List<String> ofBoth = typesOf(method).stream().filter(typesOf(earlier)::contains).toList();
        method.declared().refuseIf(!ofBoth.isEmpty(), shares + ", and both take " + ofBoth + ". Give a type to one "
            + "method, or give each method an inbox and a group of its own");
        method.declared().refuseIf(!method.group().equals(earlier.group()), shares + ", but their groups are '"
            + method.group() + "' and '" + earlier.group() + "'. Give both the same groupId");

        Map<String, Object> own = optionsOf(method);
        Map<String, Object> others = optionsOf(earlier);
        List<String> differing = Stream.concat(own.keySet().stream(), others.keySet().stream()).distinct()
            .filter(name -> !Objects.equals(own.get(name), others.get(name))).toList();
        method.declared().refuseIf(!differing.isEmpty(), shares + ", but they differ in " + differing
            + ". They have one consumer, so give both the same");
    }

    /** All that belongs to the consumer. Each method has its own deserializers, with their settings. */
    private static Map<String, Object> optionsOf(ListenerMethod method) {
        Map<String, Object> options = new TreeMap<>(method.settings());
        options.keySet().retainAll(ConsumerConfig.configNames());
        options.keySet().removeAll(Set.of(KEY_DESERIALIZER_CLASS_CONFIG, VALUE_DESERIALIZER_CLASS_CONFIG));
        options.replaceAll((_, value) -> String.valueOf(value));
        AnnotationUtils.getAnnotationAttributes(method.declared().options()).forEach(
            (name, value) -> options.put(name, value instanceof String[] names ? Set.copyOf(List.of(names)) : value));
        options.remove("types");
        options.put("topics", Set.copyOf(method.declared().endpoint().getTopics()));
        options.put("concurrency", method.concurrency());
        options.put("autoStartup", method.container().isAutoStartup());
        return options;
    }

    private static List<String> typesOf(ListenerMethod method) {
        return List.of(method.declared().options().types());
    }
}
