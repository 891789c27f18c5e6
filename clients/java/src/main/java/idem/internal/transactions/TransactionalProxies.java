package idem.internal.transactions;

import java.util.List;
import java.util.stream.Stream;
import org.aopalliance.aop.Advice;
import org.aopalliance.intercept.MethodInterceptor;
import org.aopalliance.intercept.MethodInvocation;
import org.springframework.aop.Advisor;
import org.springframework.aop.framework.Advised;
import org.springframework.aop.framework.AopProxyUtils;
import org.springframework.aop.support.AopUtils;
import org.springframework.beans.factory.config.SmartInstantiationAwareBeanPostProcessor;
import org.springframework.core.Ordered;
import org.springframework.transaction.interceptor.TransactionAttribute;
import org.springframework.transaction.interceptor.TransactionAttributeSource;
import org.springframework.transaction.interceptor.TransactionInterceptor;
import org.springframework.transaction.interceptor.TransactionalProxy;

/**
 * Shows a {@link Callback} the services and repositories that it calls. Spring has no hook for a method that joins a
 * transaction, so this adds an interceptor to the proxies that are transactional already.
 */
public final class TransactionalProxies implements SmartInstantiationAwareBeanPostProcessor, Ordered {
    /** With an order, it starts together with Spring's maker of proxies, and misses no bean that is created early. */
    @Override
    public int getOrder() {
        return LOWEST_PRECEDENCE;
    }

    /** The proxy of a bean in a circular reference passes only here. */
    @Override
    public Object getEarlyBeanReference(Object bean, String name) {
        return postProcessAfterInitialization(bean, name);
    }

    /** One proxy may hide another, as that for {@code @Cacheable} hides a repository's. */
    @Override
    public Object postProcessAfterInitialization(Object bean, String name) {
        for (Object layer = bean; layer instanceof Advised proxy; layer = AopProxyUtils.getSingletonTarget(layer)) {
            advise(proxy);
        }
        return bean;
    }

    private static void advise(Advised proxy) {
        List<Advice> chain = Stream.of(proxy.getAdvisors()).map(Advisor::getAdvice).toList();
        if (proxy.isFrozen() || chain.stream().anyMatch(Interceptor.class::isInstance)) {
            return;
        }
        boolean isRepository = proxy instanceof TransactionalProxy;     // Spring Data marks its proxies so
        for (int place = 0; place < chain.size(); place++) {
            if (chain.get(place) instanceof TransactionInterceptor transactions) {
                proxy.addAdvice(place + 1, new Interceptor(transactions.getTransactionAttributeSource(), isRepository));
                return;
            }
        }
    }

    private record Interceptor(TransactionAttributeSource attributes, boolean isRepository)
            implements MethodInterceptor {
        @Override
        public Object invoke(MethodInvocation call) throws Throwable {
            Callback callback = Callback.current();
            if (callback == null) {
                return call.proceed();
            }
            TransactionAttribute declared = attributeOf(call);
            if (declared != null) {
                return callback.callService(call, declared);
            }
            return isRepository ? callback.callQuery(call) : call.proceed();
        }

        private TransactionAttribute attributeOf(MethodInvocation call) {
            Object target = call.getThis();
            return attributes.getTransactionAttribute(call.getMethod(),
                target == null ? null : AopUtils.getTargetClass(target));
        }
    }
}
