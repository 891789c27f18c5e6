package idem.internal.web;

import static idem.internal.common.Redaction.redacted;

import idem.Idempotent;
import idem.Misuse;
import java.lang.reflect.Method;
import java.lang.reflect.Proxy;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.TreeSet;
import java.util.concurrent.CompletionStage;
import java.util.function.Supplier;
import java.util.stream.Stream;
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

/** Fails the start if the wrapper can't protect an annotated method. It needs no Spring MVC. */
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
        Set<String> faults = new TreeSet<>();
        annotatedMethods().forEach((type, methods) -> methods.forEach(method -> {
            String fault = faultOf(type, method);
            if (fault != null) {
                faults.add("@Idempotent on " + ClassUtils.getQualifiedMethodName(method, type) + " " + fault
                    + "; see docs/existing-spring-service.md");
            }
        }));
        if (!faults.isEmpty()) {
            throw new Misuse(String.join("\n", faults));
        }
    }

    /** A bean whose class needs an absent library can't be examined, and is no reason to fail. */
    private Map<Class<?>, Set<Method>> annotatedMethods() {
        Map<Class<?>, Set<Method>> found = new HashMap<>();
        for (String name : beans.getBeanDefinitionNames()) {
            try {
                Class<?> type = classOf(name);
                if (type != null) {
                    found.computeIfAbsent(type, same -> MethodIntrospector.selectMethods(type, ANNOTATED));
                }
            } catch (RuntimeException | LinkageError error) {
                LogFactory.getLog("idem").debug("the bean " + name + " can't be searched for @Idempotent",
                    redacted(error));
            }
        }
        return found;
    }

    /** Null for a bean without a known class, such as an HTTP client that has the controller's interface. */
    private Class<?> classOf(String name) {
        Class<?> type = beans.getType(name, false);
        if (type != null && Proxy.isProxyClass(type)) {
            type = AutoProxyUtils.determineTargetClass(beans, name);
        }
        return type == null || type.isInterface() || Proxy.isProxyClass(type) ? null : ClassUtils.getUserClass(type);
    }

    /** Null if the annotation is in its place. */
    private String faultOf(Class<?> type, Method method) {
        if (!isWrapped(type, method)) {
            return sharesHandlersInterface(type, method) ? null : "has no effect, so each retry would run again. "
                + "Move it to a method that Spring MVC maps in a @Controller, or use Idem.once";
        }
        return isAsynchronous(method) ? "can't store an asynchronous result, whose thread would write outside the "
            + "transaction. Do the work in the handler's thread, and return the body" : null;
    }

    /** A client's fallback, or a service behind the controller, may implement the controller's annotated interface. */
    private boolean sharesHandlersInterface(Class<?> type, Method method) {
        if (!method.getDeclaringClass().isInterface() && AnnotatedElementUtils.isAnnotated(method, Idempotent.class)) {
            return false;
        }
        return ClassUtils.getAllInterfacesForClassAsSet(type).stream()
            .filter(api -> Stream.of(api.getMethods()).anyMatch(
                declared -> declared.getName().equals(method.getName()) && ANNOTATED.matches(declared)))
            .anyMatch(api -> wrappedHandlers.get().stream().map(HandlerMethod::getBeanType)
                .anyMatch(api::isAssignableFrom));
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
}
