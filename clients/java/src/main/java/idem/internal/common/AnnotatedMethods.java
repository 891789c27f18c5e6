package idem.internal.common;

import static idem.internal.common.Redaction.redacted;

import idem.Idempotent;
import java.lang.reflect.Method;
import java.lang.reflect.Proxy;
import java.util.HashMap;
import java.util.Map;
import java.util.Set;
import java.util.stream.Stream;
import org.apache.commons.logging.LogFactory;
import org.springframework.aop.framework.autoproxy.AutoProxyUtils;
import org.springframework.beans.factory.config.ConfigurableListableBeanFactory;
import org.springframework.core.MethodIntrospector;
import org.springframework.core.annotation.AnnotatedElementUtils;
import org.springframework.core.annotation.MergedAnnotations;
import org.springframework.core.annotation.MergedAnnotations.SearchStrategy;
import org.springframework.util.ClassUtils;
import org.springframework.util.ReflectionUtils.MethodFilter;

/** Finds the methods with {@link Idempotent}, without creating their beans. */
public final class AnnotatedMethods {
    public static final MethodFilter FILTER = method -> AnnotatedElementUtils.hasAnnotation(method, Idempotent.class);

    private AnnotatedMethods() { }

    /** A bean whose class needs an absent library can't be examined, and is no reason to fail. */
    public static Map<Class<?>, Set<Method>> in(ConfigurableListableBeanFactory beans) {
        Map<Class<?>, Set<Method>> found = new HashMap<>();
        for (String name : beans.getBeanDefinitionNames()) {
            try {
                Class<?> type = classOf(beans, name);
                if (type != null) {
                    found.computeIfAbsent(type, same -> MethodIntrospector.selectMethods(type, FILTER));
                }
            } catch (RuntimeException | LinkageError error) {
                LogFactory.getLog("idem").debug("the bean " + name + " can't be searched for @Idempotent",
                    redacted(error));
            }
        }
        return found;
    }

    /** By name, since spring-kafka may be absent. */
    public static boolean isListener(Method method) {
        MergedAnnotations annotations = MergedAnnotations.from(method, SearchStrategy.TYPE_HIERARCHY);
        return Stream.of("KafkaListener", "KafkaHandler")
            .anyMatch(name -> annotations.isPresent("org.springframework.kafka.annotation." + name));
    }

    /** Null for a bean without a known class, such as an HTTP client that has the controller's interface. */
    private static Class<?> classOf(ConfigurableListableBeanFactory beans, String name) {
        Class<?> type = beans.getType(name, false);
        if (type != null && Proxy.isProxyClass(type)) {
            type = AutoProxyUtils.determineTargetClass(beans, name);
        }
        return type == null || type.isInterface() || Proxy.isProxyClass(type) ? null : ClassUtils.getUserClass(type);
    }
}
