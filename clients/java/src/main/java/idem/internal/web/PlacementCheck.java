package idem.internal.web;

import idem.Idempotent;
import java.lang.reflect.Method;
import java.lang.reflect.Proxy;
import java.util.HashSet;
import java.util.List;
import java.util.Set;
import java.util.concurrent.CompletionStage;
import java.util.function.Supplier;
import org.apache.commons.logging.LogFactory;
import org.springframework.aop.framework.autoproxy.AutoProxyUtils;
import org.springframework.aop.support.AopUtils;
import org.springframework.beans.factory.SmartInitializingSingleton;
import org.springframework.beans.factory.config.ConfigurableListableBeanFactory;
import org.springframework.core.KotlinDetector;
import org.springframework.core.MethodIntrospector;
import org.springframework.core.ReactiveAdapterRegistry;
import org.springframework.core.annotation.AnnotatedElementUtils;
import org.springframework.util.ClassUtils;
import org.springframework.util.ReflectionUtils.MethodFilter;
import org.springframework.util.function.SingletonSupplier;
import org.springframework.web.context.request.async.DeferredResult;
import org.springframework.web.method.HandlerMethod;

/** Logs an error at the start for each annotated method that the wrapper can't protect. It needs no Spring MVC. */
public final class PlacementCheck implements SmartInitializingSingleton {
    private static final MethodFilter ANNOTATED =
        method -> AnnotatedElementUtils.hasAnnotation(method, Idempotent.class);

    private final ConfigurableListableBeanFactory beans;
    private final Supplier<List<HandlerMethod>> wrappedHandlers;

    /** The handlers are looked up only if some bean has the annotation. */
    public PlacementCheck(ConfigurableListableBeanFactory beans, Supplier<List<HandlerMethod>> wrappedHandlers) {
        this.beans = beans;
        this.wrappedHandlers = SingletonSupplier.of(wrappedHandlers);
    }

    @Override
    public void afterSingletonsInstantiated() {
        Set<Class<?>> seen = new HashSet<>();
        for (String name : beans.getBeanDefinitionNames()) {
            Warnings.tryCheck(() -> {
                Class<?> type = classOf(name);
                if (type != null && seen.add(type)) {
                    MethodIntrospector.selectMethods(type, ANNOTATED).forEach(method -> check(type, method));
                }
            });
        }
    }

    /** Null for a bean without a known class, such as an HTTP client that has the controller's interface. */
    private Class<?> classOf(String name) {
        Class<?> type = beans.getType(name, false);
        if (type != null && Proxy.isProxyClass(type)) {
            type = AutoProxyUtils.determineTargetClass(beans, name);
        }
        return type == null || type.isInterface() || Proxy.isProxyClass(type) ? null : ClassUtils.getUserClass(type);
    }

    private void check(Class<?> type, Method method) {
        if (!isWrapped(type, method)) {
            log(type, method, "has no effect, so each retry runs again. Move it to a method that Spring MVC maps in a "
                + "@Controller, or use Idem.once");
        } else if (isAsynchronous(method)) {
            log(type, method, "can't store an asynchronous result, so a request with a key fails, while another "
                + "thread may still write its rows. Do the work in the handler's thread, and return the body");
        }
    }

    private boolean isWrapped(Class<?> type, Method method) {
        Method implementation = AopUtils.getMostSpecificMethod(method, type);
        return wrappedHandlers.get().stream().map(HandlerMethod::getMethod)
            .filter(mapped -> mapped.getDeclaringClass().isAssignableFrom(type))
            .anyMatch(mapped -> AopUtils.getMostSpecificMethod(mapped, type).equals(implementation));
    }

    /** Only results whose work may have begun. A Callable or a stream is refused before it runs. */
    private static boolean isAsynchronous(Method method) {
        Class<?> result = method.getReturnType();
        return CompletionStage.class.isAssignableFrom(result) || DeferredResult.class.isAssignableFrom(result)
            || ReactiveAdapterRegistry.getSharedInstance().getAdapter(result) != null
            || KotlinDetector.isSuspendingFunction(method);
    }

    private static void log(Class<?> type, Method method, String text) {
        LogFactory.getLog("idem").error(
            "@Idempotent on " + ClassUtils.getQualifiedMethodName(method, type) + " " + text + Warnings.GUIDE);
    }
}
