package idem.internal.listener;

import idem.internal.common.AnnotatedMethods;
import java.lang.reflect.Method;
import java.util.Objects;
import org.springframework.beans.factory.config.ConfigurableListableBeanFactory;
import org.springframework.core.annotation.AnnotatedElementUtils;
import org.springframework.kafka.annotation.KafkaHandler;
import org.springframework.kafka.annotation.KafkaListenerConfigurer;
import org.springframework.kafka.config.KafkaListenerEndpointRegistrar;

/** Fails the start if an annotated method would get one of spring-kafka's containers, and so no inbox. */
public record ListenerPlacement(ConfigurableListableBeanFactory beans) implements KafkaListenerConfigurer {
    @Override
    public void configureKafkaListeners(KafkaListenerEndpointRegistrar registrar) {
        Object registry = Objects.requireNonNullElseGet(registrar.getEndpointRegistry(),
            () -> beans.getBean(ListenerRegistry.BEAN_NAME));
        AnnotatedMethods.in(beans).forEach((type, methods) -> methods.stream().filter(AnnotatedMethods::isListener)
            .forEach(method -> check(type, method, registry instanceof ListenerRegistry)));
    }

    private static void check(Class<?> type, Method method, boolean hasOwnRegistry) {
        if (AnnotatedElementUtils.hasAnnotation(method, KafkaHandler.class)) {
            throw Declaration.refusal(type, method, "has no effect on a @KafkaHandler. Give each method a "
                + "@KafkaListener with the same topics and groupId, and name its types");
        }
        if (!hasOwnRegistry) {
            throw Declaration.refusal(type, method, "has no effect with a KafkaListenerEndpointRegistry of your own. "
                + "Remove that, or declare an InboxConsumer");
        }
    }
}
