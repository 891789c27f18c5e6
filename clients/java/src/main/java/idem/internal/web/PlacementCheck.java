package idem.internal.web;

import idem.Idempotent;
import idem.Misuse;
import idem.internal.common.AnnotatedMethods;
import java.lang.reflect.Method;
import java.util.List;
import java.util.Set;
import java.util.TreeSet;
import java.util.concurrent.CompletionStage;
import java.util.function.Supplier;
import java.util.stream.Stream;
import org.springframework.aop.support.AopUtils;
import org.springframework.beans.factory.SmartInitializingSingleton;
import org.springframework.beans.factory.config.ConfigurableListableBeanFactory;
import org.springframework.core.KotlinDetector;
import org.springframework.core.ReactiveAdapterRegistry;
import org.springframework.core.annotation.AnnotatedElementUtils;
import org.springframework.core.annotation.MergedAnnotation;
import org.springframework.core.annotation.MergedAnnotations;
import org.springframework.core.annotation.MergedAnnotations.SearchStrategy;
import org.springframework.util.ClassUtils;
import org.springframework.util.function.SingletonSupplier;
import org.springframework.web.context.request.async.DeferredResult;
import org.springframework.web.method.HandlerMethod;

/** Fails the start if the wrapper can't protect an annotated method. It needs no Spring MVC. */
public final class PlacementCheck implements SmartInitializingSingleton {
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
        AnnotatedMethods.in(beans).forEach((type, methods) -> methods.forEach(method -> {
            String fault = AnnotatedMethods.isListener(method) ? null : faultOf(type, method);
            if (fault != null) {
                faults.add("@Idempotent on " + ClassUtils.getQualifiedMethodName(method, type) + " " + fault
                    + "; see docs/existing-spring-service.md");
            }
        }));
        if (!faults.isEmpty()) {
            throw new Misuse(String.join("\n", faults));
        }
    }

    /** Null if the annotation is in its place. */
    private String faultOf(Class<?> type, Method method) {
        if (!isWrapped(type, method)) {
            return sharesHandlersInterface(type, method) ? null : "has no effect, so each retry would run again. "
                + "Move it to a method that Spring MVC maps in a @Controller, or use Idem.once";
        }
        if (hasOptionOfListener(method)) {
            return "has an option that is only for a @KafkaListener. Remove all but value and required";
        }
        return isAsynchronous(method) ? "can't store an asynchronous result, whose thread would write outside the "
            + "transaction. Do the work in the handler's thread, and return the body" : null;
    }

    private static boolean hasOptionOfListener(Method method) {
        MergedAnnotation<?> options =
            MergedAnnotations.from(method, SearchStrategy.TYPE_HIERARCHY).get(Idempotent.class);
        return options.asMap().keySet().stream()
            .anyMatch(name -> !"value".equals(name) && !"required".equals(name) && options.hasNonDefaultValue(name));
    }

    /** A client's fallback, or a service behind the controller, may implement the controller's annotated interface. */
    private boolean sharesHandlersInterface(Class<?> type, Method method) {
        if (!method.getDeclaringClass().isInterface() && AnnotatedElementUtils.isAnnotated(method, Idempotent.class)) {
            return false;
        }
        return ClassUtils.getAllInterfacesForClassAsSet(type).stream()
            .filter(api -> Stream.of(api.getMethods()).anyMatch(
                declared -> declared.getName().equals(method.getName()) && AnnotatedMethods.FILTER.matches(declared)))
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
