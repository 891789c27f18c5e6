package idem.internal.web;

import java.util.List;
import java.util.concurrent.Callable;
import java.util.stream.Stream;
import org.aopalliance.aop.Advice;
import org.aopalliance.intercept.MethodInterceptor;
import org.aopalliance.intercept.MethodInvocation;
import org.springframework.aop.Advisor;
import org.springframework.aop.framework.Advised;
import org.springframework.aop.framework.AopProxyUtils;
import org.springframework.aop.support.AopUtils;
import org.springframework.beans.factory.config.SmartInstantiationAwareBeanPostProcessor;
import org.springframework.transaction.TransactionStatus;
import org.springframework.transaction.interceptor.TransactionAspectSupport;
import org.springframework.transaction.interceptor.TransactionAttribute;
import org.springframework.transaction.interceptor.TransactionAttributeSource;
import org.springframework.transaction.interceptor.TransactionInterceptor;

/**
 * Flushes JPA where a wrapped handler's service or repository would have committed.
 *
 * <p>The handler relies on that flush. Without it, a query that clears the persistence context would drop the
 * service's rows, JDBC would not find them, and the response would lack generated values. Spring has no callback for
 * the end of a joined transaction, so this adds an interceptor to the proxies that are transactional already.
 */
public final class ServiceFlush implements SmartInstantiationAwareBeanPostProcessor {
    /** Set in a wrapped handler, unless it is in a transactional method, whose inner ones never committed. */
    private static final ThreadLocal<ServiceChecks> IN_HANDLER = new ThreadLocal<>();

    static <T> T during(ServiceChecks checks, Callable<T> handler) throws Exception {
        IN_HANDLER.set(checks);
        try {
            return handler.call();
        } finally {
            IN_HANDLER.remove();
        }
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
        for (int place = 0; place < chain.size(); place++) {
            if (chain.get(place) instanceof TransactionInterceptor transactions) {
                proxy.addAdvice(place + 1, new Interceptor(transactions.getTransactionAttributeSource()));
                return;
            }
        }
    }

    private record Interceptor(TransactionAttributeSource attributes) implements MethodInterceptor {
        @Override
        public Object invoke(MethodInvocation call) throws Throwable {
            ServiceChecks checks = IN_HANDLER.get();
            TransactionAttribute attribute = checks == null ? null : attributeOf(call);
            if (attribute == null) {
                return call.proceed();
            }
            if (attribute.getPropagationBehavior() == TransactionAttribute.PROPAGATION_SUPPORTS) {
                return proceedAndFlush(call, attribute);    // it began no transaction, so its inner ones did commit
            }
            IN_HANDLER.remove();
            try {
                checks.before(call.getMethod(), attribute);
                return proceedAndFlush(call, attribute);
            } finally {
                IN_HANDLER.set(checks);
            }
        }

        /** There is no flush after an exception, since the handler may yet discard the change that was refused. */
        private static Object proceedAndFlush(MethodInvocation call, TransactionAttribute attribute) throws Throwable {
            Object result = call.proceed();
            TransactionStatus status = TransactionAspectSupport.currentTransactionStatus();
            if (status.hasTransaction() && !status.isRollbackOnly() && !attribute.isReadOnly()) {
                status.flush();
            }
            return result;
        }

        private TransactionAttribute attributeOf(MethodInvocation call) {
            Object target = call.getThis();
            return attributes.getTransactionAttribute(call.getMethod(),
                target == null ? null : AopUtils.getTargetClass(target));
        }
    }
}
