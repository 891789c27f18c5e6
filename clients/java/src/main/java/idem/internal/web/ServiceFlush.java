package idem.internal.web;

import java.util.concurrent.Callable;
import org.aopalliance.intercept.MethodInterceptor;
import org.aopalliance.intercept.MethodInvocation;
import org.springframework.aop.Advisor;
import org.springframework.aop.framework.Advised;
import org.springframework.aop.support.AopUtils;
import org.springframework.beans.factory.config.BeanPostProcessor;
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
public final class ServiceFlush implements BeanPostProcessor {
    /** True in a wrapped handler, unless it is in a transactional method, whose inner ones never committed. */
    private static final ThreadLocal<Boolean> IS_DUE = new ThreadLocal<>();

    static <T> T during(Callable<T> handler) throws Exception {
        IS_DUE.set(true);
        try {
            return handler.call();
        } finally {
            IS_DUE.remove();
        }
    }

    @Override
    public Object postProcessAfterInitialization(Object bean, String name) {
        if (bean instanceof Advised proxy && !proxy.isFrozen()) {
            Advisor[] advisors = proxy.getAdvisors();
            for (int place = 0; place < advisors.length; place++) {
                if (advisors[place].getAdvice() instanceof TransactionInterceptor transactions) {
                    proxy.addAdvice(place + 1, new Interceptor(transactions.getTransactionAttributeSource()));
                    break;
                }
            }
        }
        return bean;
    }

    private record Interceptor(TransactionAttributeSource attributes) implements MethodInterceptor {
        @Override
        public Object invoke(MethodInvocation call) throws Throwable {
            TransactionAttribute attribute = IS_DUE.get() == null ? null : attributeOf(call);
            if (attribute == null) {
                return call.proceed();
            }
            IS_DUE.remove();
            try {
                Object result = call.proceed();
                TransactionStatus status = TransactionAspectSupport.currentTransactionStatus();
                if (status.hasTransaction() && !status.isRollbackOnly() && !attribute.isReadOnly()) {
                    status.flush();
                }
                return result;
            } finally {
                IS_DUE.set(true);
            }
        }

        private TransactionAttribute attributeOf(MethodInvocation call) {
            Object target = call.getThis();
            return attributes.getTransactionAttribute(call.getMethod(),
                target == null ? null : AopUtils.getTargetClass(target));
        }
    }
}
