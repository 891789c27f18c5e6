package idem;

import static java.nio.charset.StandardCharsets.UTF_8;
import static org.junit.jupiter.api.Assertions.assertEquals;

import java.io.ByteArrayOutputStream;
import java.io.IOException;
import java.net.URL;
import java.net.URLClassLoader;
import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Duration;
import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.concurrent.ConcurrentHashMap;
import javax.sql.DataSource;
import javax.tools.ToolProvider;
import org.springframework.context.SmartLifecycle;
import org.springframework.jdbc.core.JdbcTemplate;
import org.springframework.jdbc.datasource.lookup.AbstractRoutingDataSource;
import org.springframework.jdbc.support.JdbcTransactionManager;
import org.springframework.kafka.core.ConsumerFactory;
import org.springframework.transaction.support.TransactionTemplate;

/**
 * What examples/recipes/routing-data-source leaves to its user: the data source, a bank and the wallets. Its files are
 * compiled together with a subclass, through whose methods the tests reach them.
 */
public abstract class TenantShop {
    private static final Path RECIPE = Path.of("../../examples/recipes/routing-data-source");
    private static final String SOURCE = """
        package shop.tenants;

        import idem.Call;
        import idem.InboxConsumer;
        import idem.TenantShop;
        import javax.sql.DataSource;
        import org.springframework.context.SmartLifecycle;
        import org.springframework.kafka.core.ConsumerFactory;

        class RecipeShop extends TenantShop implements Bank, Tenants, Wallets {
            final Payments payments = new Payments(idem, db, this, "test");
            final PaymentJobs jobs = new PaymentJobs(this, payments);

            protected Call callOf(String tenant) { return payments.callOf(tenant); }
            protected Object context() { return new Payments.Charge(4990); }
            protected void runJobs() { jobs.recover(); jobs.reconcile(); }
            protected InboxConsumer consumerOf(String tenant, DataSource pool, ConsumerFactory kafka) {
                return Loyalty.consumerOf(tenant, pool, this, kafka);
            }
            protected InboxConsumer consumerWithoutTenant(ConsumerFactory kafka) {
                return Loyalty.consumerWithoutTenant(idem, kafka);
            }
            protected SmartLifecycle workerOf(String tenant, DataSource pool) {
                return PaymentWorkers.workerOf(tenant, pool, this, "test");
            }
        }
        """;

    private final ThreadLocal<String> current = new ThreadLocal<>();
    private final AbstractRoutingDataSource routing = new AbstractRoutingDataSource() {
        @Override
        protected Object determineCurrentLookupKey() {
            return current.get();
        }
    };
    private final JdbcTransactionManager manager = new JdbcTransactionManager(routing);

    protected final Idem idem = new Idem(routing, manager);
    protected final JdbcTemplate db = new JdbcTemplate(routing);

    /** The call keys that the bank has seen. */
    final Set<String> charges = ConcurrentHashMap.newKeySet();
    /** The bank's answer, or null for none. */
    volatile String answer = "PAID";
    /** Whether each event becomes a dead letter. */
    volatile boolean isBroken;

    static Class<? extends TenantShop> compile(Path folder) throws IOException, ClassNotFoundException {
        Path source = Files.writeString(folder.resolve("RecipeShop.java"), SOURCE);
        List<String> arguments = new ArrayList<>(List.of(
            "-proc:none", "-cp", System.getProperty("java.class.path"), "-d", folder.toString(), source.toString()));
        try (var files = Files.newDirectoryStream(RECIPE, "*.java")) {
            files.forEach(file -> arguments.add(file.toString()));
        }
        var said = new ByteArrayOutputStream();
        int status = ToolProvider.getSystemJavaCompiler().run(null, said, said, arguments.toArray(String[]::new));
        assertEquals(0, status, said::toString);
        return new URLClassLoader(new URL[] {folder.toUri().toURL()}, TenantShop.class.getClassLoader())
            .loadClass("shop.tenants.RecipeShop").asSubclass(TenantShop.class);
    }

    protected abstract Call<Object, String> callOf(String tenant);

    protected abstract Object context();

    protected abstract void runJobs();

    protected abstract InboxConsumer consumerOf(String tenant, DataSource pool, ConsumerFactory<?, ?> kafka);

    protected abstract InboxConsumer consumerWithoutTenant(ConsumerFactory<?, ?> kafka);

    protected abstract SmartLifecycle workerOf(String tenant, DataSource pool);

    public List<String> all() {
        return routing.getResolvedDataSources().keySet().stream().map(String::valueOf).sorted().toList();
    }

    public void runAs(String tenant, Runnable action) {
        if (!all().contains(tenant)) {
            throw new IllegalArgumentException("an unknown tenant");
        }
        current.set(tenant);
        try {
            action.run();
        } finally {
            current.remove();
        }
    }

    public String charge(String callKey, long cents, Duration left) {
        charges.add(callKey);
        return answer;
    }

    public String find(String callKey) {
        return charges.contains(callKey) ? answer : null;
    }

    public void addPoint(JdbcTemplate ofTenant, Message message) {
        if (isBroken) {
            throw new IllegalArgumentException("a bug");
        }
        ofTenant.update("UPDATE wallets SET points = points + 1 WHERE customer = ?",
            Long.valueOf(new String(message.value(), UTF_8)));
    }

    void route(DataSource fallback, Map<Object, Object> pools) {
        routing.setDefaultTargetDataSource(fallback);
        routing.setTargetDataSources(pools);
        routing.afterPropertiesSet();
    }

    DataSource poolOf(String tenant) {
        return routing.getResolvedDataSources().get(tenant);
    }

    void schedule(String tenant, Call<Object, String> call) {
        runAs(tenant, () -> new TransactionTemplate(manager)
            .executeWithoutResult(status -> call.schedule(tenant, "invoice:7", context())));
    }
}
