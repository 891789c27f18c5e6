package idem.internal.listener;

import idem.Idempotent;
import idem.Misuse;
import java.lang.reflect.Method;
import org.springframework.aop.support.AopUtils;
import org.springframework.core.annotation.AnnotatedElementUtils;
import org.springframework.kafka.annotation.KafkaListener;
import org.springframework.kafka.config.KafkaListenerEndpoint;
import org.springframework.kafka.config.MethodKafkaListenerEndpoint;
import org.springframework.util.ClassUtils;

/** A listener's method with its annotation. Behind a proxy, the method and the class are those of the target. */
record Declaration(MethodKafkaListenerEndpoint<?, ?> endpoint, Class<?> beanClass, Method method, Idempotent options) {
    /** Null for any other listener. */
    static Declaration of(KafkaListenerEndpoint endpoint) {
        if (!(endpoint instanceof MethodKafkaListenerEndpoint<?, ?> listener) || listener.getMethod() == null) {
            return null;
        }
        Class<?> beanClass = AopUtils.getTargetClass(listener.getBean());
        Method method = AopUtils.getMostSpecificMethod(listener.getMethod(), beanClass);
        Idempotent options = AnnotatedElementUtils.findMergedAnnotation(method, Idempotent.class);
        return options == null ? null : new Declaration(listener, beanClass, method, options);
    }

    static Misuse refusal(Class<?> beanClass, Method method, String reason) {
        return new Misuse("@Idempotent on " + ClassUtils.getQualifiedMethodName(method, beanClass) + " " + reason);
    }

    /** Null if the endpoint was registered by code, or the method has several. */
    KafkaListener listener() {
        return AnnotatedElementUtils.findMergedAnnotation(method, KafkaListener.class);
    }

    String name() {
        return ClassUtils.getQualifiedMethodName(method, beanClass);
    }

    void refuseIf(boolean condition, String reason) {
        if (condition) {
            throw refusal(beanClass, method, reason);
        }
    }
}
