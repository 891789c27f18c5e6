package idem.internal.transactions;

import java.lang.reflect.Method;
import java.lang.reflect.Modifier;
import java.sql.SQLException;
import java.util.Set;
import java.util.concurrent.Callable;
import java.util.stream.Stream;
import javax.sql.DataSource;
import org.aopalliance.intercept.MethodInterceptor;
import org.aopalliance.intercept.MethodInvocation;
import org.springframework.aop.ProxyMethodInvocation;
import org.springframework.aop.framework.ProxyFactory;
import org.springframework.beans.factory.config.BeanPostProcessor;
import org.springframework.core.InfrastructureProxy;
import org.springframework.core.Ordered;
import org.springframework.jdbc.datasource.TransactionAwareDataSourceProxy;

/**
 * Refuses a callback a second connection from its transaction's pool. No pool has a hook for that, so each data source
 * that is a bean gets a proxy of its own class, which can still be injected, bound and measured as that pool.
 */
public final class SecondConnections implements BeanPostProcessor, Ordered {
    /** While a transaction connects, the data sources that it passes. One bean may wrap another, or route to it. */
    private static final ScopedValue<Set<DataSource>> PASSED = ScopedValue.newInstance();

    private final boolean isStrict;

    public SecondConnections(boolean isStrict) {
        this.isStrict = isStrict;
    }

    static <T> T noteSources(Set<DataSource> sources, Callable<T> connect) throws Exception {
        return ScopedValue.where(PASSED, sources).call(connect::call);
    }

    /** With an order, it starts early enough for a data source that another post-processor needs. */
    @Override
    public int getOrder() {
        return LOWEST_PRECEDENCE;
    }

    @Override
    public Object postProcessAfterInitialization(Object bean, String name) {
        if (!(bean instanceof DataSource) || bean instanceof TransactionAwareDataSourceProxy
                || !canOverride(bean.getClass())) {
            return bean;
        }
        var factory = new ProxyFactory(bean);
        factory.setProxyTargetClass(true);
        factory.addInterface(InfrastructureProxy.class);    // so that Spring binds one connection to it and the bean
        factory.addAdvice((MethodInterceptor) this::intercept);
        return factory.getProxy(bean.getClass().getClassLoader());
    }

    private Object intercept(MethodInvocation call) throws Throwable {
        Method method = call.getMethod();
        if (method.getDeclaringClass() == InfrastructureProxy.class) {
            return call.getThis();
        }
        if ("getConnection".equals(method.getName())) {
            beforeConnection(call, (DataSource) ((ProxyMethodInvocation) call).getProxy());
        }
        return call.proceed();
    }

    private void beforeConnection(MethodInvocation call, DataSource source) throws SQLException {
        if (PASSED.isBound()) {
            PASSED.get().add(source);
            return;
        }
        Callback callback = Callback.current();
        if (callback != null && callback.runsOn(source) && (isStrict || callback.isAlwaysStrict())
                && !source.isWrapperFor(TransactionAwareDataSourceProxy.class) && !isForGeneratorOfIds()) {
            throw callback.refuse(call, "gives a callback a second connection, outside idem's transaction, so a retry "
                + "would repeat what it writes there. Use JdbcTemplate, or give the library a "
                + "TransactionAwareDataSourceProxy. For a deliberate second transaction, use REQUIRES_NEW");
        }
    }

    /** Hibernate's table of ids has to commit by itself. */
    private static boolean isForGeneratorOfIds() {
        return StackWalker.getInstance().walk(frames -> frames.map(StackWalker.StackFrame::getClassName)
            .anyMatch(name -> name.startsWith("org.hibernate.") && name.endsWith("IsolationDelegate")));
    }

    /** A final method would run on the proxy, whose fields are empty. */
    private static boolean canOverride(Class<?> type) {
        return !Modifier.isFinal(type.getModifiers()) && Stream.of(type.getMethods())
            .filter(method -> method.getDeclaringClass() != Object.class && !Modifier.isStatic(method.getModifiers()))
            .noneMatch(method -> Modifier.isFinal(method.getModifiers()));
    }
}
